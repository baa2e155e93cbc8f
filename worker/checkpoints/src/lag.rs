//! How long a program runs on while the worker recognises and uploads its save. The checkpoint lacks that work.

use crate::saver::Saver;
use muster_model::artifacts::tree::times::Modified;
use std::time::{Duration, SystemTime};

/// A save that the worker has found by itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundSave {
    step: u64,
    written: SystemTime,
}

/// `None` before 1970.
pub(crate) fn time_of((seconds, nanos): Modified) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::new(u64::try_from(seconds).ok()?, nanos))
}

impl Saver {
    /// Records when the program finished the save that is about to be committed as `step`.
    pub(crate) fn set_written(&self, step: u64, written: Option<SystemTime>) {
        *self.found.lock() = written.map(|written| FoundSave { step, written });
    }

    /// The run time of the program since it saved `step`. 0 if it commits by itself, because it waits then.
    pub(crate) fn take_lag_ms(&self, step: u64) -> u64 {
        let Some(found) = self.found.lock().take_if(|found| found.step == step) else { return 0 };
        let until = self.ended.lock().and_then(time_of).unwrap_or_else(SystemTime::now);
        // The clock may have been set back.
        let lag = until.duration_since(found.written).unwrap_or_default();
        u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)
    }
}
