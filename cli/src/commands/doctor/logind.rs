//! How long logind lets tasks save their work when this machine shuts down.

use super::finding::Finding;
use muster_notices::{correction, shutdown_delay};

const CHECK: &str = "shutdown";

/// Checks the limit for delays of a shutdown.
pub async fn check() -> Finding {
    let Some(delay) = shutdown_delay().await else {
        return Finding::skipped(CHECK, "logind does not run here");
    };
    let result = format!("tasks have {} s to save their work when this machine shuts down", delay.as_secs());
    match correction(delay) {
        Some(correction) => Finding::warning(CHECK, result, format!("run as root: {correction}")),
        None => Finding::ok(CHECK, result),
    }
}
