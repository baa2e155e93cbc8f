//! The errors of members and workers, with their codes and exit codes.

use muster_client::failure::{Failure, REFUSED, REMOVED};
use muster_coordinator::StartError;
use muster_worker::WorkerError;

/// Why a member did not start, or has stopped.
pub fn member_failure(error: StartError) -> Failure {
    let hint = error.hint().to_owned();
    let (code, exit) = match &error {
        StartError::Removed { .. } => ("MEMBER_REMOVED", REMOVED),
        StartError::JoinRefused { .. } => ("NO_START", REMOVED),
        _ => ("NO_START", REFUSED),
    };
    Failure::new(code, chain(&error)).hint(hint).exit(exit)
}

/// The text of an error and its sources, without repetitions.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let next = error.to_string();
        if !text.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        source = error.source();
    }
    text
}

/// Why a worker did not start, or has stopped.
pub fn worker_failure(error: WorkerError) -> Failure {
    let hint = error.hint();
    let (code, exit) = match &error {
        WorkerError::Removed { .. } => ("WORKER_REMOVED", REMOVED),
        // A refused join may succeed later, when the leases of the old machine are over.
        _ => ("NO_START", REFUSED),
    };
    let failure = Failure::new(code, chain(&error)).exit(exit);
    if hint.is_empty() { failure } else { failure.hint(hint) }
}
