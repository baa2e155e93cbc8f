//! API documents for the content of the object store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Output of `muster store usage`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreUsageDoc {
    /// URL of the store, without credentials.
    pub url: String,
    /// Duration of writing, reading and deleting a small object, in seconds.
    pub check_seconds: f64,
    /// Whether the store had no room for that object.
    #[serde(default)]
    pub full: bool,
    /// Free space of a directory in bytes, as the answering member sees it. `null` for a bucket.
    pub free: Option<u64>,
    /// Objects by kind: `blobs` (job directories and artifacts), `checkpoints`, `logs`,
    /// `published`, `downloads`, `records`, `backups`, `jobs`.
    pub kinds: Vec<StoreKindDoc>,
    /// Jobs with data of their own, the largest first.
    pub jobs: Vec<StoreJobDoc>,
    /// Number of further jobs that are not listed.
    #[serde(default)]
    pub omitted: u64,
}

/// Objects of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreKindDoc {
    pub kind: String,
    pub objects: u64,
    /// Total size in bytes.
    pub size: u64,
}

/// The data of one job. Job directories are not included, because jobs share their files.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreJobDoc {
    pub job: u64,
    /// Name and state of the job. `null` if the cluster no longer knows it.
    pub name: Option<String>,
    pub state: Option<String>,
    /// Sizes in bytes. Equal files of artifacts are stored once, but count for each artifact.
    pub checkpoints: u64,
    pub logs: u64,
    pub artifacts: u64,
    /// Absent if the cluster no longer knows the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl StoreJobDoc {
    /// All its bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.checkpoints + self.logs + self.artifacts
    }
}

/// A store that fills or is full, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreRoomDoc {
    /// Whether it refuses writes.
    pub full: bool,
    /// Free bytes of its file system. `null` for a bucket.
    pub free: Option<u64>,
    /// Usable bytes of its file system. `null` for a bucket.
    pub size: Option<u64>,
    /// When its recent growth would fill it. `null` without such a growth.
    pub full_in_seconds: Option<u64>,
    /// `null` until the leader has counted it.
    pub content: Option<StoreContentDoc>,
}

/// What takes the space in a store that fills, and what would free it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreContentDoc {
    /// The largest first.
    pub kinds: Vec<StoreKindDoc>,
    /// Those of the largest jobs that the caller may see, the largest first.
    pub jobs: Vec<StoreJobDoc>,
    /// The prunes that would free space, the one that deletes least first.
    pub prunes: Vec<StoreGainDoc>,
}

/// What `muster store prune` would free.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreGainDoc {
    pub older_than_days: u32,
    /// In bytes.
    pub size: u64,
}

/// Output of `muster store prune`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorePruneDoc {
    /// Whether nothing was deleted.
    pub dry_run: bool,
    /// What was deleted, or would be, by kind: `blobs`, `logs`, `checkpoints` and `jobs`.
    pub kinds: Vec<StoreKindDoc>,
    /// Why no blobs were deleted. `null` if they were checked.
    pub blobs_kept: Option<String>,
}
