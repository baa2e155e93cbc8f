//! The outputs of a gang have the files of all its ranks.
//!
//! Each rank stores its part, announces it in the store, and then looks for the parts of the others. So the last one
//! finds all of them, and no rank waits for another. It merges them and reports the result. If several ranks find
//! all parts, they report the same. If none does, because a worker is too old, the state compares the contents.

use super::places::Places;
use super::{Collected, PAUSE_FIRST, PAUSE_LAST, collect, items};
use crate::logs::LogFile;
use futures::future::try_join_all;
use muster_blobs::{BlobError, MergedTree, RankTree, Store, Trouble, merge, store_merged};
use muster_format::{Kind, Stored};
use muster_model::artifacts::artifact::Artifact;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::flaw::{Flaw, Remnant, listed};
use muster_model::values::backoff::Backoff;
use muster_model::workers::instruction::LaunchOrder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tokio::sync::Semaphore;

/// Number of ranks whose parts are read at once.
const READS: usize = 16;

/// What a rank needs to know to merge the outputs of its gang.
#[derive(Clone, Debug, Default, PartialEq, Eq, Stored)]
pub struct Merging {
    ranks: u32,
    /// The outputs with a contract. It has checked only the files of rank 0, so no others are added.
    checked: Vec<String>,
}

impl Merging {
    /// `None` if there is nothing to merge. The other ranks of a batch script only wait for its steps.
    pub fn of(order: &LaunchOrder) -> Option<Self> {
        if order.compared.is_empty() || order.batch.is_some() || !order.rules().results_are_checked() {
            return None;
        }
        let checked = order.process.contracts.iter().flat_map(|all| all.by_output().into_keys()).collect();
        Some(Self { ranks: u32::try_from(order.gang.as_ref()?.hosts.len()).ok()?, checked })
    }
}

/// What a rank announces of one output.
#[derive(Debug, Serialize, Deserialize, Stored)]
struct OutputPart {
    rank: u32,
    artifact: Artifact,
    is_in_workdir: bool,
    /// See [`Places::unchanged`].
    unchanged: BTreeSet<String>,
}

/// Why the outputs are not merged.
#[derive(Debug, thiserror::Error)]
enum MergeError {
    #[error(transparent)]
    Store(#[from] BlobError),
    #[error("the part of rank {0} is unreadable")]
    Unreadable(u32),
}

/// One rank that has succeeded.
pub(crate) struct RankOutputs<'a> {
    pub attempt: &'a str,
    pub at: IndexRef,
    pub token: u64,
    pub rank: u32,
    pub merging: &'a Merging,
    /// The outputs (name, path) that are merged, and the names of those whose elements other tasks need.
    pub outputs: &'a [(String, String)],
    pub listed: &'a [String],
    pub places: &'a Places,
    pub store: &'a Store,
    pub uploads: &'a Semaphore,
    pub stderr: &'a LogFile,
}

impl RankOutputs<'_> {
    /// Stores the parts of this rank, and merges those of all if it is the last. `collected` has what the rank has
    /// stored for itself.
    ///
    /// # Errors
    /// The outcome that replaces the success.
    pub async fn share(&self, collected: &mut Collected) -> Result<Vec<Remnant>, Outcome> {
        let mut remnants = if self.rank == 0 { std::mem::take(&mut collected.contents) } else { Vec::new() };
        let mut parts = Vec::new();
        for output in self.outputs {
            let (name, below) = output;
            let artifact = if self.rank == 0 {
                collected.artifacts.iter().find(|artifact| artifact.name == *name).cloned()
            } else {
                self.store_part(output, collected, &mut remnants).await?
            };
            let Some(artifact) = artifact else {
                remnants.extend((self.rank == 0).then(|| Remnant::Unwritten(name.clone())));
                continue;
            };
            let places = self.places.clone();
            let path = below.clone();
            let unchanged = muster_proto::tasks::blocking(move || places.unchanged(&path)).await;
            let unchanged = unchanged.map_err(|error| unmerged(&error))?;
            let is_in_workdir = self.places.is_in_start(below);
            parts.push(OutputPart { rank: self.rank, artifact, is_in_workdir, unchanged });
        }
        remnants.extend(self.exchange_patiently(muster_format::encode(&parts)).await?);
        Ok(remnants)
    }

    /// Stores what a rank above 0 has of an output. `None` if it has written nothing there.
    async fn store_part(
        &self,
        output: &(String, String),
        collected: &mut Collected,
        remnants: &mut Vec<Remnant>,
    ) -> Result<Option<Artifact>, Outcome> {
        let (name, below) = output;
        let places = self.places.clone();
        let path = below.clone();
        let is_changed_files = self.places.changed_files(below).is_some();
        let has_part = muster_proto::tasks::blocking(move || {
            is_changed_files
                || (places.has(&path)
                    && places.written_after_restore(&path).is_none_or(|all| !all.is_empty()))
        });
        if !has_part.await.map_err(|error| unmerged(&error))? {
            return Ok(None);
        }
        let one = std::slice::from_ref(output);
        let mut part = collect(self.attempt, self.places, one, self.store, self.uploads, self.stderr).await?;
        // Files that the merged output may lack are kept on the worker.
        if part.trees.iter().all(|tree| !tree.single) && !self.merging.checked.contains(name) {
            collected.whole.append(&mut part.whole);
        }
        collected.flaws.append(&mut part.flaws);
        // If another rank fails, nothing is merged.
        collected
            .artifacts
            .extend(part.artifacts.iter().filter(|it| it.size > 0).cloned().map(Artifact::rejected));
        items::list(&mut part, self.places, one, self.listed).await;
        for mut content in part.contents {
            if let Remnant::Content { rank, .. } = &mut content {
                *rank = self.rank;
            }
            remnants.push(content);
        }
        Ok(part.artifacts.pop())
    }

    /// Repeats the exchange while the store is away.
    async fn exchange_patiently(&self, own: Vec<u8>) -> Result<Vec<Remnant>, Outcome> {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
        let wait =
            self.store.waiting().output(self.attempt, self.outputs.first().map_or("", |(name, _)| name));
        loop {
            match self.exchange(own.clone()).await {
                Ok(remnants) => return Ok(remnants),
                Err(MergeError::Store(error))
                    if matches!(error.trouble(), Trouble::Unreachable | Trouble::Denied | Trouble::Full) =>
                {
                    wait.failed(&error);
                }
                Err(error) => return Err(unmerged(&error)),
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Announces the parts of this rank. Returns the merged outputs and their flaws, if all ranks have done so.
    async fn exchange(&self, own: Vec<u8>) -> Result<Vec<Remnant>, MergeError> {
        self.store.put_at(&self.key(self.rank), own.into()).await?;
        let mut all = Vec::new();
        let ranks: Vec<u32> = (0..self.merging.ranks).collect();
        for some in ranks.chunks(READS) {
            let reads: Vec<_> = some.iter().map(|rank| self.parts_of(*rank)).collect();
            match try_join_all(reads).await {
                Ok(parts) => all.extend(parts.into_iter().flatten()),
                Err(MergeError::Store(BlobError::Missing { .. })) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            }
        }
        let mut remnants = Vec::new();
        for (name, _) in self.outputs {
            let mut parts: Vec<&OutputPart> = all.iter().filter(|part| part.artifact.name == *name).collect();
            // If rank 0 has the output in the output directory, the program has chosen what to copy there.
            if parts.first().is_some_and(|first| first.rank == 0 && !first.is_in_workdir) {
                parts.retain(|part| !part.is_in_workdir);
            }
            if !parts.is_empty() {
                remnants.extend(self.merged(name, &parts).await?);
            }
        }
        Ok(remnants)
    }

    /// The place of a rank's announcement. It is removed with the logs of the job.
    fn key(&self, rank: u32) -> String {
        let IndexRef { job, task, index } = self.at;
        format!("logs/{}/{}/{index}/output-parts-{}-{rank}", job.0, task.0, self.token)
    }

    async fn parts_of(&self, rank: u32) -> Result<Vec<OutputPart>, MergeError> {
        let bytes = self.store.get_at(&self.key(rank)).await?;
        muster_format::decode(Kind::Row, &bytes).map_err(|_| MergeError::Unreadable(rank))
    }

    /// Stores the output that has all `parts`. Returns it with its flaw.
    async fn merged(&self, name: &String, parts: &[&OutputPart]) -> Result<Vec<Remnant>, BlobError> {
        let mut trees = Vec::new();
        for some in parts.chunks(READS) {
            let mut reads = Vec::new();
            for part in some {
                reads.push(RankTree::load(
                    self.store,
                    part.rank,
                    part.artifact.manifest,
                    part.unchanged.clone(),
                ));
            }
            trees.extend(try_join_all(reads).await?);
        }
        let (tree, flaw) = if self.merging.checked.contains(name) {
            (MergedTree::Part(0), unchecked(name, &trees))
        } else {
            let (tree, conflicts) = merge(&trees)?;
            let files = listed(conflicts.into_iter());
            (tree, (!files.is_empty()).then(|| Flaw::RankConflict { output: name.clone(), files }))
        };
        let mut artifact = match tree {
            MergedTree::Part(position) => parts[position].artifact.clone(),
            MergedTree::New(packed) => {
                Box::pin(store_merged(&packed, &trees, self.store)).await?;
                let items = self
                    .listed
                    .contains(name)
                    .then(|| Box::new(items::or_fault(items::of_folder(&packed.tree))));
                Artifact {
                    name: name.clone(),
                    manifest: packed.manifest,
                    size: packed.tree.size(),
                    lacks: None,
                    items,
                }
            }
        };
        artifact.lacks = parts.iter().find_map(|part| part.artifact.lacks.clone());
        Ok([Remnant::Merged(Box::new(artifact))].into_iter().chain(flaw.map(Remnant::Flaw)).collect())
    }
}

/// The flaw of an output with a contract, if another rank has results that the first one lacks.
fn unchecked(output: &str, trees: &[RankTree]) -> Option<Flaw> {
    let (first, others) = trees.split_first()?;
    others.iter().find_map(|other| {
        let files = listed(other.results_beyond(first).into_iter());
        (!files.is_empty()).then(|| Flaw::OtherRank {
            output: output.to_owned(),
            rank: other.rank,
            files: format!("{files}, which its contract has not checked"),
        })
    })
}

fn unmerged(error: &dyn std::fmt::Display) -> Outcome {
    Outcome::Launch(CauseKind::Launch.because(format!("cannot merge the outputs of the ranks: {error}")))
}
