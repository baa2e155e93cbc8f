//! The true content of the store: files and manifests of checkpoints, which survive every machine.
//! A checkpoint has two files: number 0 changes with each step; number 1 rarely changes, and later
//! manifests refer to it again. Sometimes a file or manifest decays.

use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Checkpoint, Sha256};
use muster_model::training::results::ResultsId;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a manifest of an index: token, step and rank.
pub type Place = (Token, u64, u32);
/// Identifies a file: the manifest with which it was written, and its number.
pub type File = (Place, u8);

/// The objects under the prefix of one index.
#[derive(Debug, Default)]
pub struct Shelf {
    pub manifests: BTreeMap<Place, BTreeSet<File>>,
    pub files: BTreeSet<File>,
    /// The captures of results, with their ranks.
    pub results: BTreeSet<(u32, ResultsId)>,
    /// Manifests and files that decayed.
    lost_manifests: BTreeSet<Place>,
    lost_files: BTreeSet<File>,
}

/// The condition of a part of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum There {
    Whole,
    /// A file or manifest decayed. This is not a bug.
    Decayed,
    /// The part was never complete, or something still referenced was removed.
    Torn,
}

/// The whole store.
#[derive(Debug, Default)]
pub struct Store {
    pub shelves: BTreeMap<IndexRef, Shelf>,
    pub(crate) disks: crate::machines::copies::Disks,
}

/// The digest of the manifest at this place.
#[must_use]
pub fn digest(at: IndexRef, place: Place) -> Sha256 {
    let text = format!("{at:?} {place:?}");
    Sha256(*blake3::hash(text.as_bytes()).as_bytes())
}

impl Shelf {
    /// The condition of the part at this place.
    #[must_use]
    pub fn there(&self, place: Place) -> There {
        let Some(files) = self.manifests.get(&place) else {
            return if self.lost_manifests.contains(&place) { There::Decayed } else { There::Torn };
        };
        let missing: Vec<&File> = files.iter().filter(|file| !self.files.contains(file)).collect();
        if missing.is_empty() {
            There::Whole
        } else if missing.iter().all(|file| self.lost_files.contains(file)) {
            There::Decayed
        } else {
            There::Torn
        }
    }

    /// Removes what is no longer kept, by the rules in `model/checkpoint.rs`: if a kept manifest
    /// cannot be read, it is unknown which files are in use, so nothing is removed.
    pub fn collect(&mut self, kept: &[Checkpoint]) {
        let Some(newest) = kept.last().map(|c| (c.token, c.step)) else { return };
        let mut named = BTreeSet::new();
        for checkpoint in kept {
            for rank in 0..checkpoint.parts.len() as u32 {
                let Some(files) = self.manifests.get(&(checkpoint.token, checkpoint.step, rank)) else {
                    return;
                };
                named.extend(files.iter().copied());
            }
        }
        let is_kept = |(token, step)| kept.iter().any(|c| (c.token, c.step) == (token, step));
        self.manifests.retain(|(token, step, _), _| (*token, *step) >= newest || is_kept((*token, *step)));
        self.files.retain(|file| {
            let ((token, step, _), _) = *file;
            (token, step) >= newest || named.contains(file)
        });
    }

    /// Removes the results of a rank from before the `reported` ones, except the `kept` ones.
    pub fn collect_results(&mut self, rank: u32, reported: ResultsId, kept: &[ResultsId]) {
        self.results.retain(|(of, id)| *of != rank || *id >= reported || kept.contains(id));
    }

    /// A file or, without a number, the manifest itself decays.
    pub fn decay(&mut self, place: Place, file: Option<u8>) {
        match file {
            Some(number) => {
                let named = self.manifests.get(&place).into_iter().flatten().find(|file| file.1 == number);
                if let Some(file) = named.copied() {
                    self.files.remove(&file);
                    self.lost_files.insert(file);
                }
            }
            None => {
                self.manifests.remove(&place);
                self.lost_manifests.insert(place);
            }
        }
    }
}
