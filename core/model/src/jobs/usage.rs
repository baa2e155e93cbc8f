//! Where members find the measurements over time that workers keep. Their content is in
//! `muster_documents`.

use crate::artifacts::blob::log_key;
use crate::ids::IndexRef;

/// An attempt that is shorter has no stored measurements, unless it reports metrics, ms.
pub const MEASURED_FROM_MS: u64 = 10_000;

/// No attempt has this fencing token. A worker answers a request for its log with its recent samples.
pub const SAMPLES_TOKEN: u64 = u64::MAX;

/// Key of the measurements of a rank of an attempt in the object store. They are beside its logs, and are
/// removed with them.
#[must_use]
pub fn usage_key(at: IndexRef, attempt: u32, rank: u32) -> String {
    log_key(at.job.0, at.task.0, at.index, attempt, rank, "usage")
}
