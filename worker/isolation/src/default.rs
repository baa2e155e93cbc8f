//! The level of a worker without the setting `worker.isolation`.
//!
//! A worker isolates its tasks as far as its machine allows. The exception is a data directory with which an
//! earlier release joined a cluster of 0.1.0, because its jobs may need the rights of the worker.

use std::io;
use std::path::Path;

use crate::config::Level;

/// The file in the data directory of a worker that isolates by default.
const MARKER: &str = "isolates";

/// Marks the directory of a worker that joins.
///
/// # Errors
/// Errors of the file system.
pub fn record(dir: &Path) -> io::Result<()> {
    muster_proto::tls::write_file(&dir.join(MARKER), "", 0o600)
}

/// The highest level that the worker in `dir` tries. `None` if it has neither a setting nor the mark.
#[must_use]
pub fn wanted(configured: Option<Level>, dir: &Path) -> Option<Level> {
    configured.or_else(|| dir.join(MARKER).exists().then_some(Level::Sandbox))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolation_default_begins_with_a_join_and_a_setting_overrides_it() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path();
        assert_eq!([wanted(None, dir), wanted(Some(Level::User), dir)], [None, Some(Level::User)]);
        record(dir).unwrap();
        assert_eq!(wanted(None, dir), Some(Level::Sandbox));
        assert_eq!(wanted(Some(Level::None), dir), Some(Level::None));
    }
}
