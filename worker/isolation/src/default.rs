//! The level of a worker without the setting `worker.isolation`.
//!
//! A cluster that was created with its own CA tells each worker that joins to isolate its tasks as far as
//! the machine allows. A cluster of version 0.1.0 never does, also not after it got a CA, because its jobs
//! may need the rights of their workers.

use std::io;
use std::path::Path;

use crate::config::Level;

/// The file in the data directory of a worker that isolates by default.
const MARKER: &str = "isolates";

/// Stores the default of the cluster that the worker in `dir` joins.
///
/// # Errors
/// Errors of the file system.
pub fn record(dir: &Path, isolates: bool) -> io::Result<()> {
    let file = dir.join(MARKER);
    if isolates {
        return muster_proto::tls::write_file(&file, "", 0o600);
    }
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The highest level that the worker in `dir` tries. `None` if neither its settings nor its cluster name one.
#[must_use]
pub fn wanted(configured: Option<Level>, dir: &Path) -> Option<Level> {
    configured.or_else(|| dir.join(MARKER).exists().then_some(Level::Sandbox))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolation_default_is_that_of_the_cluster_and_a_setting_overrides_it() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path();
        assert_eq!([wanted(None, dir), wanted(Some(Level::User), dir)], [None, Some(Level::User)]);
        record(dir, false).unwrap();
        assert_eq!(wanted(None, dir), None);
        record(dir, true).unwrap();
        assert_eq!(wanted(None, dir), Some(Level::Sandbox));
        assert_eq!(wanted(Some(Level::None), dir), Some(Level::None));
        record(dir, false).unwrap();
        assert_eq!(wanted(None, dir), None);
    }
}
