//! Golden bytes of row keys in the database.

use muster_golden::{Codec, every_variant};
use muster_model::access::identity::IdentityKey;
use muster_model::access::owner::{ObjectKind, SharingKey};
use muster_model::access::secret::SecretId;
use muster_model::artifacts::catalog::{CatalogKey, CollectionId};
use muster_model::automation::definition::{DefinitionId, DefinitionKey};
use muster_model::automation::notify::NotifyKey;
use muster_model::cost::budget::Scope;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::row_key::Key;
use muster_model::services::service::ServiceId;
use muster_model::services::service_rows::ServiceKey;
use muster_model::workers::breaker::BreakerKey;
use muster_storage::keys;

fn samples() -> Vec<Key> {
    let text = str::to_owned;
    vec![
        Key::Meta,
        Key::Spec(JobId(301)),
        Key::Job(JobId(302)),
        Key::Task(JobId(303), TaskNo(304)),
        Key::Block(JobId(305), TaskNo(306), 307),
        Key::Artifacts(JobId(308), TaskNo(309), 310),
        Key::Worker(WorkerId(311)),
        Key::Live(Token(312)),
        Key::Request(text("ada/r1")),
        Key::Part(text("ada/r2"), 313),
        Key::Members,
        Key::Device(text("GPU-1")),
        Key::Breaker(BreakerKey::Worker(WorkerId(314))),
        Key::Breaker(BreakerKey::Command(315)),
        Key::Checkpoints(IndexRef::new(JobId(316), TaskNo(317), 318)),
        Key::Pool(text("spot")),
        Key::Fleet,
        Key::Scale(text("owned")),
        Key::Ledger,
        Key::Account(319),
        Key::Meter(WorkerId(320)),
        Key::Tab(Token(321)),
        Key::Spent(JobId(322)),
        Key::Budget(Scope::Queue(text("research"))),
        Key::Budget(Scope::Job(JobId(323))),
        Key::Version,
        Key::RemovedWorker(text("w9/00000001")),
        Key::Events,
        Key::Archived(JobId(324)),
        Key::Identity(IdentityKey::JoinToken(text("7f3a"))),
        Key::Catalog(CatalogKey::Version(CollectionId::new("vision", "models/digits"), 325)),
        Key::User(text("bob")),
        Key::UserToken(text("4f9a2c1e")),
        Key::Namespace(text("research")),
        Key::Audit,
        Key::SecretsKey,
        Key::Secret(SecretId { namespace: text("vision"), name: text("HF_TOKEN") }),
        Key::Fabric,
        Key::RecordsKey,
        Key::WaitingRecord(JobId(3_304)),
        Key::Trial(JobId(3_301), TaskNo(3_302), 3_303),
        Key::Sharing(Box::new(SharingKey::Owner(ObjectKind::Published.of("vision", "models")))),
        Key::Routing(Box::new(muster_model::services::route::RoutingKey::Reporter(text("g1")))),
        Key::Service(Box::new(ServiceKey::Revision(
            ServiceId { namespace: text("vision"), name: text("digits") },
            327,
        ))),
        Key::Login(text("l4f9a2c1")),
        Key::Queue(text("research")),
        Key::PastUse(text("night")),
        Key::Cache(muster_model::artifacts::cache::CacheKey::Lookup(JobId(2_401), TaskNo(2_402), 2_403)),
        Key::Definition(Box::new(DefinitionKey::Firing(
            DefinitionId { namespace: text("vision"), name: text("nightly") },
            326,
        ))),
        Key::Reservation(text("fans")),
        Key::Notify(NotifyKey::Waiting(1_500)),
    ]
}

#[test]
fn golden_encoding_of_row_keys() {
    let mut golden = super::open("key");
    let named = every_variant(samples());
    let stored = Codec::<Key> {
        encode: keys::encode,
        decode: |bytes| keys::decode(bytes).ok_or_else(|| "it is no key".to_owned()),
    };
    golden.coded_variants("key", &named, &stored);
    golden.bytes("history", &keys::history(IndexRef::new(JobId(331), TaskNo(332), 333), 334));
    golden.bytes("event", &keys::event(335));
    golden.bytes("audit_entry", &keys::audit(336));
    golden.finish();
}
