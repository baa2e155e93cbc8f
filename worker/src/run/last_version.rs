//! `DIR/cluster-version`: the cluster version of the last session. A restarted agent collects the results of
//! attempts before it has a session, and would otherwise leave out all that the oldest members do not know.

use muster_model::compat::version::{ClusterVersion, OLDEST};
use std::path::Path;

const FILE: &str = "cluster-version";

/// Each member accepts the oldest version, so it stands in for a missing or damaged file.
pub(super) fn read(data_dir: &Path) -> ClusterVersion {
    let text = std::fs::read_to_string(data_dir.join(FILE)).ok();
    text.and_then(|text| text.parse().ok()).map_or(OLDEST, ClusterVersion)
}

/// The file is not synced, because no attempt outlasts a reboot.
pub(super) fn write(data_dir: &Path, version: ClusterVersion) {
    if let Err(error) = std::fs::write(data_dir.join(FILE), version.0.to_string()) {
        tracing::warn!(%error, "cannot save the cluster version");
    }
}
