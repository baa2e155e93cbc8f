//! Tests of what a rank gets, and of where it comes from.

use super::parts::PartReader;
use super::stash::{DIRECTORY, Stash};
use crate::folder::notes::FolderNotes;
use crate::manifest::{FileRow, Manifest, Of, sha256};
use crate::saver::Whose;
use crate::savers::Savers;
use muster_blobs::Store;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::checkpoint::{Part, PartTotals};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::restoring::RestoreOrder;
use muster_model::workers::instruction::ResumeOrder;
use std::sync::atomic::Ordering::Relaxed;

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };
const OF: Of = Of { at: AT, token: Token(5), rank: 0, step: 10, revision: 0 };
const ALL: &str = "config rank0 rank1 rank2";

/// A worker, and the checkpoint of four ranks. Rank 0 has a copy of another shard, and rank 3 saves nothing.
struct SavedGang {
    top: tempfile::TempDir,
    savers: Savers,
    parts: Vec<Part>,
}

impl SavedGang {
    async fn new(is_resized: bool) -> Self {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let mut parts = Vec::new();
        for (rank, names) in (0..).zip(["config rank0 rank1", "rank1", "rank2", ""]) {
            let of = Of { rank, ..OF };
            let mut manifest = Manifest::new(of, 1);
            let inherited = ["rank1".to_owned()].into();
            manifest.folder = Some(FolderNotes { inherited, is_resized, ..FolderNotes::default() });
            for name in names.split_whitespace() {
                let key = Of { rank: if name == "rank1" { 1 } else { rank }, ..OF }.file_key(name);
                store.put_at(&key, name.into()).await.unwrap();
                manifest.files.push(FileRow {
                    path: name.to_owned(),
                    size: name.len() as u64,
                    mode: 0o644,
                    sha256: Some(sha256(name.as_bytes())),
                    blake3: None,
                    key,
                });
            }
            let bytes = manifest.encode();
            let files = manifest.files.len() as u32;
            parts.push(Part { manifest: sha256(&bytes), size: manifest.size(), files, ..Part::default() });
            store.put_at(&of.manifest_key(), bytes.into()).await.unwrap();
        }
        std::fs::create_dir(top.path().join(DIRECTORY)).unwrap();
        let mut savers = Savers::new(store, top.path().join("socket"), Box::new(|_, _| {}));
        savers.stash = Stash::open(top.path(), muster_host::spare_disk::SpareDisk::of(top.path()));
        Self { top, savers, parts }
    }

    fn order(&self, rank: u32) -> RestoreOrder {
        let resume = ResumeOrder {
            step: OF.step,
            token: OF.token,
            rank,
            part: self.parts[rank as usize],
            parts: self.parts.clone(),
            origin: None,
            doubt: None,
            totals: None,
            origin_index: None,
        };
        RestoreOrder { at: AT, rank, ranks: 4, has_dir: true, is_unmerged: true, resume }
    }

    async fn names(&self, order: &RestoreOrder) -> String {
        let plan = PartReader::new(&self.savers, order).folder().await.unwrap();
        plan.tree.files.iter().map(|row| row.path.as_str()).collect::<Vec<_>>().join(" ")
    }
}

#[tokio::test]
async fn unmerged_folder_has_own_files_and_those_without_a_counterpart() {
    let gang = SavedGang::new(false).await;
    for (rank, expected) in (0..).zip(["config rank0", "config rank1", "config rank2", "config"]) {
        assert_eq!(gang.names(&gang.order(rank)).await, expected);
    }
}

#[tokio::test]
async fn unmerged_folder_is_whole_until_a_resized_gang_has_saved() {
    let gang = SavedGang::new(false).await;
    assert_eq!(gang.names(&RestoreOrder { ranks: 3, ..gang.order(0) }).await, ALL);
    let amended = SavedGang::new(true).await;
    assert_eq!(amended.names(&amended.order(0)).await, ALL);
}

#[tokio::test]
async fn catalog_replaces_the_manifests_of_other_ranks_unless_it_is_damaged() {
    for (is_unmerged, name, expected) in [(true, "outline", "config rank1"), (false, "manifests", ALL)] {
        let gang = SavedGang::new(false).await;
        let store = &gang.savers.store;
        store.put_at(&format!("checkpoints/1/0/0/5/10/{name}.v0"), "damaged".into()).await.unwrap();
        let mut order = RestoreOrder { is_unmerged, ..gang.order(1) };
        assert_eq!(gang.names(&order).await, expected);

        store.delete(vec![Of { rank: 2, ..OF }.manifest_key()]).await.unwrap();
        order.resume.totals = Some(Box::new(PartTotals::of(&std::mem::take(&mut order.resume.parts))));

        assert_eq!(gang.names(&order).await, expected);
    }
}

#[tokio::test]
async fn stash_gets_the_other_shards_while_the_own_rank_runs() {
    let gang = SavedGang::new(false).await;
    let saver = gang.savers.add(Whose {
        at: AT,
        attempt: 1,
        token: OF.token,
        rank: 3,
        spec: CheckpointSpec::default(),
        resumed: None,
        highest_kept: None,
        root: gang.top.path().to_owned(),
        dir: gang.top.path().join("ckpt"),
        processes: muster_host::attempt_processes::AttemptProcesses::of(std::process::id()),
        outlasts_deadline: false,
        packing: muster_model::artifacts::pack::Packing::Packs,
        results: None,
    });
    saver.has_restored.store(true, Relaxed);
    let order = RestoreOrder { is_unmerged: false, ..gang.order(3) };

    let fetching = tokio::time::timeout(std::time::Duration::from_secs(20), gang.savers.fetch_ahead(&order));
    fetching.await.unwrap().unwrap();

    assert_eq!(gang.savers.restored.downloaded.load(Relaxed), 21);
}

#[tokio::test]
async fn stash_is_verified_and_serves_only_its_index() {
    let gang = SavedGang::new(false).await;
    let savers = &gang.savers;
    let order = RestoreOrder { has_dir: false, ..gang.order(0) };
    savers.fetch_ahead(&order).await.unwrap();
    std::fs::write(savers.stash.get(AT).unwrap().place_of(sha256(b"config").into()), "broken").unwrap();
    let to = gang.top.path().join("resume");

    let resume = ResumeOrder { origin: Some(AT.job), ..order.resume.clone() };
    savers.fetch(Token(6), IndexRef { job: JobId(2), ..AT }, &resume, &to).await.unwrap();
    assert_eq!(savers.restored.reused.load(Relaxed), 0);
    savers.fetch(Token(7), AT, &order.resume, &to).await.unwrap();

    assert_eq!(std::fs::read_to_string(to.join("config")).unwrap(), "config");
    assert_eq!(savers.restored.reused.load(Relaxed), 10);
    assert_eq!(savers.restored.downloaded.load(Relaxed), 16 + 16 + 6);
}

#[tokio::test]
async fn stash_of_a_preparation_ends_with_its_hold() {
    let gang = SavedGang::new(false).await;
    let hold = gang.savers.hold_copies(AT);
    gang.savers.fetch_ahead(&gang.order(0)).await.unwrap();
    assert!(gang.savers.free_useless().is_empty() && gang.savers.stash.get(AT).is_some());
    drop(hold);
    assert!(gang.savers.free_useless().is_empty() && gang.savers.stash.get(AT).is_none());
}

#[tokio::test]
async fn stash_takes_no_reserved_disk() {
    let gang = SavedGang::new(false).await;
    let savers = &gang.savers;
    savers.fetch_ahead(&gang.order(0)).await.unwrap();
    savers.stash.disk.set_reserved(u64::MAX);
    assert_eq!(savers.give_way(1, &[AT].into()), 0, "its own attempt is starting");
    assert!(savers.give_way(1, &[].into()) > 0);
    assert!(savers.fetch_ahead(&gang.order(0)).await.is_err());
    assert_eq!(savers.stashed_bytes(AT), 0);
}

#[tokio::test]
async fn stash_repairs_objects_that_are_lost_cut_or_overwritten() {
    let gang = SavedGang::new(false).await;
    let store = &gang.savers.store;
    let order = RestoreOrder { has_dir: false, ..gang.order(0) };
    gang.savers.fetch_ahead(&order).await.unwrap();
    let lost = OF.file_key("config");
    let overwritten = OF.file_key("rank0");
    let cut = Of { rank: 1, ..OF }.file_key("rank1");
    store.delete(vec![lost.clone()]).await.unwrap();
    store.put_at(&overwritten, "RANK0".into()).await.unwrap();
    store.put_at(&cut, "ra".into()).await.unwrap();
    let manifest = std::fs::File::open(gang.top.path().join("store").join(OF.manifest_key())).unwrap();
    manifest.set_modified(std::time::UNIX_EPOCH).unwrap();

    gang.savers.fetch(Token(6), AT, &order.resume, &gang.top.path().join("resume")).await.unwrap();

    for (key, expected) in [(lost, "config"), (overwritten, "rank0"), (cut, "rank1")] {
        assert_eq!(store.get_at(&key).await.unwrap(), expected);
    }
}
