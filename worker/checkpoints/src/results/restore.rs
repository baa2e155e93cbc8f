//! Downloads the results that a rank gets into a directory of the worker, beside the download of its save and its
//! workdir. Out of scope: moving them to their places ([`super::placing`]).

use super::debts::Proof;
use super::manifest::{FileFacts, Layout, RankKeys, StoredObject};
use super::placing::FetchedResults;
use super::records;
use super::recovery::{Recovered, Recovery, WHAT, is_lost};
use crate::fetch::FILES_AT_ONCE;
use crate::packed::{self, Target, by_object, load_of};
use futures::future::BoxFuture;
use muster_blobs::{BlobError, STORE_PATIENCE, Store, outage_reason, patiently};
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::training::results::RankResultsOrder;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The directory for the downloads, among the records.
const INCOMING: &str = "incoming";

/// The attempt that gets results.
#[derive(Debug, Clone)]
pub struct Recipient {
    pub at: IndexRef,
    pub rank: u32,
    /// Its number and its directory.
    pub attempt: u32,
    pub root: PathBuf,
}

impl Recipient {
    /// `None` if there are neither results nor debts.
    ///
    /// # Errors
    /// [`Outcome::Launch`] if the store or this machine's disk fails.
    pub async fn fetch(
        self,
        store: &Store,
        orders: &[RankResultsOrder],
    ) -> Result<Option<FetchedResults>, Outcome> {
        // 1. Read what each rank had.
        let earlier_attempt = self.attempt.saturating_sub(1);
        let mut ranks = Vec::new();
        for order in orders {
            let recovery =
                Recovery { store, keys: RankKeys { at: self.at, rank: order.rank }, earlier_attempt };
            ranks.push(recovery.recover(order.results).await.map_err(|error| unread(&error))?);
        }
        let mut all = merge(ranks, earlier_attempt);
        if all == Recovered::default() {
            return Ok(None);
        }
        // 2. Download the files. Each has the number of its place in the list as its name.
        let incoming = empty_incoming(&self.root).map_err(|error| unwritten(&error))?;
        let mut wanted = Vec::new();
        for (number, (path, file)) in all.files.iter().enumerate() {
            let Some(object) = &file.object else { continue };
            let to = incoming.join(number.to_string());
            let target = Target { key: &object.key, size: file.content.size, digest: object.digest(), to };
            wanted.push((path.as_str(), target));
        }
        let mut downloads = Vec::new();
        for files in by_object(wanted, |(_, target)| target.key) {
            let (paths, targets): (Vec<_>, Vec<_>) = files.into_iter().unzip();
            downloads.push((load_of(targets[0].key, targets[0].size), download(store, paths, targets)));
        }
        let lost = store.transfer_all(FILES_AT_ONCE, downloads).await.map_err(|error| unread(&error))?;
        // 3. What the store has lost is owed.
        let lost: BTreeSet<String> = lost.into_iter().flatten().collect();
        let mut files = Vec::new();
        for (number, (path, file)) in std::mem::take(&mut all.files).into_iter().enumerate() {
            if lost.contains(&path) {
                all.lose(&path, &file);
            } else {
                files.push((number, path, file));
            }
        }
        let keys = RankKeys { at: self.at, rank: self.rank };
        Ok(Some(FetchedResults {
            root: self.root,
            incoming,
            keys,
            earlier_attempt,
            files,
            layout: all.layout,
        }))
    }
}

/// Downloads the files of one object, and returns the paths of those that the store has lost. The box keeps the futures
/// of many objects small.
fn download<'a>(
    store: &'a Store,
    paths: Vec<&'a str>,
    targets: Vec<Target<'a>>,
) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
    Box::pin(async move {
        let error = match patiently(STORE_PATIENCE, WHAT, || packed::download(store, &targets)).await {
            Ok(()) => return Ok(Vec::new()),
            Err(error) if is_lost(&error) => error,
            Err(error) => return Err(error),
        };
        let mut lost = Vec::new();
        if paths.len() == 1 || matches!(error, BlobError::Missing { .. }) {
            tracing::warn!(path = paths[0], files = paths.len(), %error,
                "the store has lost a result; the task has to write it again");
            lost.extend(paths.into_iter().map(str::to_owned));
        } else {
            // A damaged pack still has its other files.
            for (path, target) in paths.into_iter().zip(targets) {
                lost.extend(download(store, vec![path], vec![target]).await?);
            }
        }
        Ok(lost)
    })
}

fn empty_incoming(root: &Path) -> io::Result<PathBuf> {
    let incoming = records::directory(root)?.join(INCOMING);
    match std::fs::remove_dir_all(&incoming) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    std::fs::create_dir(&incoming)?;
    Ok(incoming)
}

/// The results of several ranks on one disk. A path at which they differ is owed, unless it is a directory.
fn merge(ranks: Vec<Recovered>, attempt: u32) -> Recovered {
    let mut ranks = ranks.into_iter();
    let mut all = ranks.next().unwrap_or_default();
    let digest = |file: &FileFacts| file.object.as_ref().map(StoredObject::digest);
    let mut conflicts = BTreeSet::new();
    for Recovered { files, layout } in ranks {
        let Layout { dirs, links, others, removed, debts } = layout;
        for (path, file) in files {
            if digest(all.files.entry(path.clone()).or_insert_with(|| file.clone())) != digest(&file) {
                conflicts.insert(path);
            }
        }
        for (path, link) in links {
            if all.layout.links.entry(path.clone()).or_insert_with(|| link.clone()).to != link.to {
                conflicts.insert(path);
            }
        }
        for (path, dir) in dirs {
            all.layout.dirs.entry(path).or_insert(dir);
        }
        // What one rank has removed is gone.
        for (path, names) in others {
            let known = all.layout.others.entry(path).or_insert_with(|| names.clone());
            known.shipped.retain(|name| names.shipped.contains(name));
            known.left_out.extend(names.left_out);
        }
        all.layout.removed.extend(removed);
        all.layout.debts.merge(debts);
    }
    let Layout { dirs, links, .. } = &all.layout;
    let mixed = all.files.keys().filter(|path| links.contains_key(*path) || dirs.contains_key(*path));
    conflicts.extend(mixed.chain(links.keys().filter(|path| dirs.contains_key(*path))).cloned());
    for path in conflicts {
        if let Some(file) = all.files.remove(&path) {
            all.lose(&path, &file);
        }
        if all.layout.links.remove(&path).is_some() {
            all.layout.debts.add(&path, attempt, Proof::Exists);
        }
    }
    all
}

fn unread(error: &BlobError) -> Outcome {
    let of_machine =
        || CauseKind::Machine.because(format!("the worker cannot write the results: {error}")).by(error);
    Outcome::Launch(outage_reason(error).unwrap_or_else(of_machine))
}

fn unwritten(error: &io::Error) -> Outcome {
    CauseKind::Machine.because(format!("the worker cannot write the results: {error}")).by(error).into()
}
