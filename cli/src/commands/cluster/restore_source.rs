//! `muster cluster restore --from-store`: fetches the backup, and tells which one it is and which ones were skipped.

use super::backup::refused;
use muster_client::failure::Failure;
use muster_client::output::visible::visible;
use muster_client::output::{self, time};
use muster_node::backup::{self, BackupError, Fetched, Unusable};
use muster_security::authority::vault::Key;

/// Maximum number of skipped objects that are named. Any worker can add more.
const NAMED_MAX: usize = 20;

/// The newest backup in the store that verifies, or the one with this `name`.
///
/// # Errors
/// The key opens none, or the store or the temporary directory fails.
pub async fn fetch(url: &str, key: &Key, name: Option<&str>) -> Result<Fetched, Failure> {
    let mut skipped = 0;
    let report = |name: &str, why: &Unusable| {
        skipped += 1;
        if skipped <= NAMED_MAX {
            output::talk(&format!("warning: skipped {}: {}", visible(name), visible(&why.to_string())));
        }
    };
    let fetched = backup::fetch(url, key, name, report).await;
    if skipped > NAMED_MAX {
        output::talk(&format!("warning: skipped {} more", skipped - NAMED_MAX));
    }
    let fetched = fetched.map_err(failure)?;
    let created = &fetched.verified.head.created;
    let age = time::ago(created, time::now_ms());
    output::talk(&format!("using the backup of {created}, {age} ago: {}", fetched.name));
    if let Some(place) = &fetched.written_to {
        output::talk(&format!(
            "warning: it was written into {place}; it is the right one only if this store is that one or its copy"
        ));
    }
    Ok(fetched)
}

fn failure(error: BackupError) -> Failure {
    if error.is_local() {
        return refused(error).hint("set TMPDIR to a directory with space for two copies of the backup");
    }
    refused(error)
}
