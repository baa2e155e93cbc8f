//! The catalog: named collections of artifacts, with numbered versions and aliases. A version outlives the
//! job that made it. Out of scope: the files, which are blobs in the object store.

use super::artifact_name::Selector;
use super::blob::BlobId;
use crate::ids::{JobId, Token};
use crate::time::Stamp;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of versions, of aliases, or of collections from which new ones are refused. Jobs that are already
/// submitted still publish.
pub const CATALOG_MAX: usize = 200_000;
/// Maximum number of inputs, and of parameters, that a version records.
pub const RECORDED_MAX: usize = 128;
/// Number of later publications that a version records.
pub const REPEATS_MAX: usize = 32;
/// A version records the hash of a parameter whose value has more bytes.
pub const PARAM_BYTES: usize = 256;

/// The name of a collection in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct CollectionId {
    pub namespace: String,
    pub name: String,
}

impl CollectionId {
    #[must_use]
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

/// A collection without its versions. It stays when they are deleted, so that no number is used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Collection {
    /// The last assigned number.
    pub last: u64,
    pub keep: Retention,
}

/// Limits of a collection. The oldest versions are deleted until all limits hold, except for the newest
/// version, versions with an alias, and versions that an unfinished job reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Retention {
    pub versions: Option<u64>,
    /// Total size of the versions.
    pub bytes: Option<u64>,
    pub age_ms: Option<u64>,
}

/// A version of a collection. Only `repeats`, `date`, `chosen` and `last_metrics` change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Version {
    pub manifest: BlobId,
    /// Total size of the files in bytes.
    pub size: u64,
    pub created: Stamp,
    /// The user who uploaded it, or who submitted its job.
    pub user: String,
    /// `None` for an upload.
    pub origin: Option<Origin>,
    /// The last outputs whose publication added no version because of this one, without parameters.
    pub repeats: Vec<Origin>,
    /// What its task has written and the version lacks, for users.
    #[serde(skip)]
    pub lacks: Option<String>,
    /// The latest logical day or time for which it was published. `None` for an upload without a date.
    #[serde(skip)]
    pub date: Option<String>,
    /// The last aliases that users have set to it, each with the newest job of that time.
    #[serde(skip)]
    pub chosen: Vec<(String, JobId)>,
    /// The metrics of the tasks that have published it, and of those before them.
    #[serde(skip)]
    pub last_metrics: super::late::LastMetrics,
    /// Neither its alias nor its job has stated a date, so `date` is at most the time of its publication.
    #[serde(skip)]
    pub is_undated: bool,
    /// The alias that its job has not moved to it, because a user, a newer job or a later date had that alias.
    #[serde(skip)]
    pub withheld_alias: Option<String>,
}

/// What made an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Origin {
    pub job: JobId,
    pub job_name: String,
    pub task: String,
    /// The index as the user wrote it. `None` without an array.
    pub index: Option<u32>,
    pub output: String,
    /// Number and fencing token of the attempt. `None` if the output of an earlier task was reused.
    pub attempt: Option<(u32, Token)>,
    /// Hash of the command, the image, and the files of `code` or else the working directory.
    pub code: BlobId,
    /// Parameters of the job as text, and the values of a matrix as `matrix.NAME`.
    pub params: BTreeMap<String, String>,
    /// The inputs of the task, then those of the tasks whose outputs it read, directly or through others.
    /// An output that repeats a version is there a second time, as that version.
    pub inputs: Vec<UsedInput>,
}

/// An input that a task of a job read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct UsedInput {
    pub task: String,
    /// The input's name in the job file.
    pub name: String,
    /// As in `datasets/raw@3`, `41.prepare.data` or `s3://bucket/key`.
    pub reference: String,
    /// Hash of the content. Empty for the outputs of an array.
    pub digest: String,
}

/// Key of a row of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum CatalogKey {
    Collection(CollectionId),
    Version(CollectionId, u64),
    Alias(CollectionId, String),
}

/// A row of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum CatalogRow {
    Collection(Collection),
    Version(Box<Version>),
    /// The number of the version.
    Alias(u64),
}

/// A change of a collection by a user. A version is selected in `apply`, so that no other change comes
/// between the selection and the change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum CatalogChange {
    /// Publishes files that are in the store.
    Put {
        manifest: BlobId,
        size: u64,
        alias: Option<String>,
    },
    /// Sets or moves an alias.
    SetAlias {
        alias: String,
        to: Selector,
    },
    RemoveAlias {
        alias: String,
    },
    /// Deletes a version without an alias.
    DeleteVersion {
        number: u64,
    },
    /// Deletes all versions and aliases.
    DeleteAll,
    /// Replaces the limits.
    Keep(Retention),
}
