//! Golden samples of row keys, which are part of the digest that members compare.

use super::basic::index_ref;
use super::budget::scopes;
use muster_golden::every_variant;
use muster_model::access::identity::IdentityKey;
use muster_model::access::owner::{ObjectKind, SharingKey};
use muster_model::automation::notify::NotifyKey;
use muster_model::ids::{JobId, TaskNo, Token, WorkerId};
use muster_model::row_key::Key;
use muster_model::workers::breaker::BreakerKey;

fn breaker_keys() -> Vec<(String, BreakerKey)> {
    every_variant([BreakerKey::Worker(WorkerId(801)), BreakerKey::Command(802)])
}

pub fn keys() -> Vec<(String, Key)> {
    let text = str::to_owned;
    let mut samples = vec![
        Key::Meta,
        Key::Spec(JobId(811)),
        Key::Job(JobId(812)),
        Key::Task(JobId(813), TaskNo(814)),
        Key::Block(JobId(815), TaskNo(816), 817),
        Key::Artifacts(JobId(818), TaskNo(819), 820),
        Key::Worker(WorkerId(821)),
        Key::Live(Token(822)),
        Key::Request(text("ada/r1")),
        Key::Part(text("ada/r2"), 823),
        Key::Members,
        Key::Device(text("GPU-1")),
        Key::Checkpoints(index_ref()),
        Key::Pool(text("spot")),
        Key::Fleet,
        Key::Scale(text("owned")),
        Key::Ledger,
        Key::Account(824),
        Key::Meter(WorkerId(825)),
        Key::Tab(Token(826)),
        Key::Spent(JobId(827)),
        Key::Version,
        Key::RemovedWorker(text("w9/00000001")),
        Key::Events,
        Key::Archived(JobId(829)),
        Key::Identity(IdentityKey::JoinToken(text("7f3a"))),
        Key::Catalog(muster_model::artifacts::catalog::CatalogKey::Collection(super::catalog::id())),
        Key::User(text("bob")),
        Key::UserToken(text("4f9a2c1e")),
        Key::Namespace(text("research")),
        Key::Audit,
        Key::SecretsKey,
        Key::Secret(super::secret::id()),
        Key::Fabric,
        Key::RecordsKey,
        Key::WaitingRecord(JobId(3_304)),
        Key::Trial(JobId(3_301), TaskNo(3_302), 3_303),
        Key::Sharing(Box::new(SharingKey::Owner(ObjectKind::Published.of("vision", "models")))),
        Key::Routing(Box::new(muster_model::services::route::RoutingKey::Reporter(text("g1")))),
        Key::Service(Box::new(muster_model::services::service_rows::ServiceKey::Head(super::service::id()))),
        Key::Login(text("l4f9a2c1")),
        Key::Queue(text("research")),
        Key::PastUse(text("night")),
        Key::Cache(super::cache::key()),
        Key::Definition(Box::new(muster_model::automation::definition::DefinitionKey::Head(
            super::definition::id(),
        ))),
        Key::Reservation(text("fans")),
        Key::Notify(NotifyKey::Waiting(1_500)),
    ];
    samples.extend(breaker_keys().into_iter().map(|(_, key)| Key::Breaker(key)));
    samples.extend(scopes().into_iter().map(|(_, scope)| Key::Budget(scope)));
    every_variant(samples)
}

#[test]
fn key_encoding_is_stable() {
    let mut golden = super::open("key");
    golden.variants("key", &keys());
    golden.finish();
}
