//! Collects the output of a verb instead of printing it, for those that fill the whole terminal.

use std::sync::{Mutex, PoisonError};

/// The output since [`begin`]. `None` if it is printed.
static CAPTURED: Mutex<Option<Vec<u8>>> = Mutex::new(None);

fn replace(new: Option<Vec<u8>>) -> String {
    let old = std::mem::replace(&mut *CAPTURED.lock().unwrap_or_else(PoisonError::into_inner), new);
    String::from_utf8_lossy(&old.unwrap_or_default()).into_owned()
}

/// Collects data and messages from now on. Returns what was collected before.
pub fn begin() -> String {
    replace(Some(Vec::new()))
}

/// Prints data and messages again. Returns what was collected.
pub fn end() -> String {
    replace(None)
}

/// Whether the output is being collected.
#[must_use]
pub fn is_on() -> bool {
    CAPTURED.lock().unwrap_or_else(PoisonError::into_inner).is_some()
}

/// Returns whether the bytes were collected.
pub(super) fn takes(bytes: &[u8]) -> bool {
    let mut captured = CAPTURED.lock().unwrap_or_else(PoisonError::into_inner);
    captured.as_mut().map(|all| all.extend_from_slice(bytes)).is_some()
}
