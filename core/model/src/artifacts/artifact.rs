//! An artifact: an immutable, content-addressed output of a task.

use super::blob::BlobId;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// One output of one index, as the attempt that succeeded produced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Artifact {
    /// The output's name in the job file.
    pub name: String,
    /// The manifest blob: files with their paths, modes, sizes and chunk ids.
    pub manifest: BlobId,
    /// Total size of the files in bytes.
    pub size: u64,
    /// What the task has written and the artifact lacks, for users.
    #[serde(skip)]
    pub lacks: Option<String>,
    /// Set if another task gets its values from it.
    #[serde(skip)]
    pub items: Option<Box<crate::search::table::Items>>,
}

/// The end of the name of a rejected artifact. No output has such a name, so nothing that looks for an output
/// finds it by accident.
const REJECTED: &str = "!rejected";

/// Between the name of an output with `per_rank` and the rank, in the name of an artifact.
pub const OF_RANK: &str = "-rank";

impl Artifact {
    /// Names it as the part of its output from this rank.
    pub fn set_rank(&mut self, rank: u32) {
        let end = self.output().len();
        self.name.insert_str(end, &format!("{OF_RANK}{rank}"));
    }

    /// The rank, if it is an accepted part of this output.
    #[must_use]
    pub fn rank_in(&self, output: &str) -> Option<u32> {
        self.name.strip_prefix(output)?.strip_prefix(OF_RANK)?.parse().ok()
    }

    /// The same artifact, of an attempt that has failed. It is kept only for inspection.
    #[must_use]
    pub fn rejected(self) -> Self {
        Self { name: format!("{}{REJECTED}", self.output()), ..self }
    }

    /// The same artifact, of an attempt that has succeeded.
    #[must_use]
    pub fn accepted(self) -> Self {
        Self { name: self.output().to_owned(), ..self }
    }

    #[must_use]
    pub fn is_rejected(&self) -> bool {
        self.name.ends_with(REJECTED)
    }

    /// The name of its output, whether it is rejected or not.
    #[must_use]
    pub fn output(&self) -> &str {
        self.name.strip_suffix(REJECTED).unwrap_or(&self.name)
    }
}

/// One input: the artifacts of the indices of the task that produces it. The input of an array is a
/// directory with one subdirectory for each index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct InputOrder {
    pub name: String,
    pub from_array: bool,
    /// (index, manifest)
    pub manifests: Vec<(u32, BlobId)>,
    /// The only entry of the directory that the attempt gets.
    #[serde(skip)]
    pub element: Option<String>,
}
