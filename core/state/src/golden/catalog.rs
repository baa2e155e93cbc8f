//! Golden samples of the catalog of artifacts.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::artifacts::artifact_fault::ArtifactFaultKind;
use muster_model::artifacts::artifact_name::Selector;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{
    CatalogChange, CatalogKey, CatalogRow, Collection, CollectionId, Origin, Retention, UsedInput, Version,
};
use muster_model::command::{Command, Request};
use muster_model::ids::{JobId, Token};
use std::collections::BTreeMap;

const KEEP: Retention = Retention { versions: Some(1_501), bytes: Some(1_502), age_ms: Some(1_503) };

pub fn id() -> CollectionId {
    CollectionId::new("vision", "models/digits")
}

pub fn command() -> Command {
    let request = Request { id: "r1".to_owned(), user: "ada".to_owned() };
    Command::ChangeCatalog { request, collection: id(), change: Box::new(CatalogChange::Keep(KEEP)) }
}

fn version() -> Version {
    let text = str::to_owned;
    let input =
        UsedInput { task: text("fit"), name: text("data"), reference: text("raw@3"), digest: text("7f3a") };
    let origin = Origin {
        job: JobId(1_504),
        job_name: text("digits"),
        task: text("train"),
        index: Some(1_505),
        output: text("model"),
        attempt: Some((1_506, Token(1_507))),
        code: BlobId([15; 32]),
        params: BTreeMap::from([(text("rate"), text("0.1"))]),
        inputs: vec![input],
    };
    let (manifest, created) = (BlobId([16; 32]), stamp(1_509));
    Version {
        manifest,
        size: 1_508,
        created,
        user: text("ada"),
        origin: Some(origin),
        repeats: Vec::new(),
        date: None,
        chosen: Vec::new(),
        lacks: None,
        last_metrics: Default::default(),
        is_undated: false,
        withheld_alias: None,
    }
}

#[test]
fn catalog_encoding_is_stable() {
    let prod = || "prod".to_owned();
    let mut golden = super::open("catalog");
    let keys =
        [CatalogKey::Collection(id()), CatalogKey::Version(id(), 1_511), CatalogKey::Alias(id(), prod())];
    golden.variants("key", &every_variant(keys));
    let rows = [
        CatalogRow::Collection(Collection { last: 1_512, keep: KEEP }),
        CatalogRow::Version(Box::new(version())),
        CatalogRow::Alias(1_513),
    ];
    golden.variants("row", &every_variant(rows));
    let selectors = [Selector::Latest, Selector::Number(1_514), Selector::Alias(prod())];
    golden.variants("selector", &every_variant(selectors));
    let changes = [
        CatalogChange::Put { manifest: BlobId([17; 32]), size: 1_515, alias: Some(prod()) },
        CatalogChange::SetAlias { alias: prod(), to: Selector::Number(1_516) },
        CatalogChange::RemoveAlias { alias: prod() },
        CatalogChange::DeleteVersion { number: 1_517 },
        CatalogChange::DeleteAll,
        CatalogChange::Keep(KEEP),
    ];
    let changes = every_variant(changes);
    golden.variants("change", &changes);
    let kinds = [
        ArtifactFaultKind::Invalid,
        ArtifactFaultKind::Unknown,
        ArtifactFaultKind::InUse,
        ArtifactFaultKind::TooMany,
    ];
    golden.variants("fault", &every_variant(kinds));
    golden
        .value("withheld_version", &Version { is_undated: true, withheld_alias: Some(prod()), ..version() });
    golden.finish();
}
