//! Finds the processes of an attempt that a signal or a debugger has suspended.

use muster_host::processes::{field, status};
use std::collections::BTreeMap;

/// Since when each process is suspended (boot time, ms), by its ID and its number of context switches. A
/// tracer or a profiler stops a process all the time, but that number then changes.
#[derive(Debug, Default)]
pub struct Suspended(BTreeMap<(u32, u64), u64>);

impl Suspended {
    /// The longest time for which one of the processes has been suspended, from its second sample on.
    pub fn sample(&mut self, pids: &[u32], now: u64) -> Option<u64> {
        let stopped = pids.iter().filter_map(|pid| {
            let status = status(i32::try_from(*pid).ok()?);
            field(&status, "State:")?.starts_with(['T', 't']).then(|| (*pid, switches(&status)))
        });
        self.0 = stopped.map(|key| (key, self.0.get(&key).copied().unwrap_or(now))).collect();
        self.0.values().map(|since| now.saturating_sub(*since)).max().filter(|ms| *ms > 0)
    }

    /// Whether a debugger holds one of them. A signal leaves the state `T`.
    pub fn is_debugged(&self) -> bool {
        let pids = self.0.keys().filter_map(|(pid, _)| i32::try_from(*pid).ok());
        pids.map(status).any(|text| field(&text, "State:").is_some_and(|state| state.starts_with('t')))
    }

    /// The process that has been suspended longest.
    pub fn longest(&self) -> Option<u32> {
        self.0.iter().min_by_key(|(_, since)| **since).map(|((pid, _), _)| *pid)
    }
}

/// How often the main thread has blocked, from the text of `/proc/PID/status`.
pub fn switches(status: &str) -> u64 {
    field(status, "voluntary_ctxt_switches:").and_then(|text| text.parse().ok()).unwrap_or(0)
}
