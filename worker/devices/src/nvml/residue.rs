//! Detects whether anything of an ended attempt is still on its device.
//!
//! The attempt's cgroup is empty at this time. A process that the driver still lists, and that did
//! not exist before the grant, is therefore a context that was not released, unless it is known
//! as another program (`origins`). Used memory that belongs to no process indicates such a context
//! too, but only if the device is not shared.

use std::collections::{BTreeMap, BTreeSet};

/// Memory (bytes) that may be used in addition to the usage at the grant. The driver's own usage
/// varies by some megabytes.
const SLACK: u64 = 256 << 20;
/// Memory that may be used if the usage before the grant is unknown, for example because an earlier
/// agent granted the device. Some drivers use half a gigabyte.
const UNKNOWN_IDLE: u64 = 1 << 30;

/// What an ended attempt can leave on a device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traces {
    /// Processes with a compute context, without the servers of MPS and programs outside of tasks.
    pub pids: BTreeSet<u32>,
    /// Used memory that belongs to none of the listed processes, bytes. `None` if it proves
    /// nothing.
    pub memory: Option<u64>,
}

/// The traces on each device when it was granted, by UUID.
#[derive(Debug, Default)]
pub struct Before(BTreeMap<String, Traces>);

impl Before {
    /// Records what is on a device when it is granted.
    pub fn note(&mut self, uuid: &str, traces: &Traces) {
        self.0.insert(uuid.to_owned(), traces.clone());
    }

    /// Describes what is on the device now and was not there before the grant. `None` if the device
    /// is clean. `lives`: whether a process exists. On a shared device, existing processes belong
    /// to other attempts.
    pub fn left(
        &self,
        uuid: &str,
        now: &Traces,
        shared: bool,
        lives: impl Fn(u32) -> bool,
    ) -> Option<String> {
        let idle = self.0.get(uuid);
        let was_there = |pid: &u32| idle.is_some_and(|idle| idle.pids.contains(pid));
        let is_new = |pid: &&u32| !(was_there(pid) || shared && lives(**pid));
        let pids: Vec<String> = now.pids.iter().filter(is_new).map(ToString::to_string).collect();
        if !pids.is_empty() {
            return Some(format!("still in use by process {}", pids.join(", ")));
        }
        let limit = idle.and_then(|idle| idle.memory).map_or(UNKNOWN_IDLE, |memory| memory + SLACK);
        let used = now.memory.filter(|used| !shared && *used > limit)?;
        Some(format!(
            "{} MiB are in use without a process; at most {} MiB were expected",
            used >> 20,
            limit >> 20
        ))
    }
}

/// Whether the process exists.
pub fn lives(pid: u32) -> bool {
    std::path::Path::new("/proc").join(pid.to_string()).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(memory: u64, pids: &[u32]) -> Traces {
        Traces { pids: pids.iter().copied().collect(), memory: Some(memory) }
    }

    #[test]
    fn gpu_residue_excludes_earlier_processes_and_memory() {
        let mut before = Before::default();
        before.note("GPU-a", &traces(2 << 30, &[7]));
        let left = |memory, pids: &[u32]| before.left("GPU-a", &traces(memory, pids), false, |_| true);
        assert_eq!(left(2 << 30, &[7]), None);
        assert_eq!(left((2 << 30) + SLACK, &[]), None);
        assert_eq!(left(2 << 30, &[7, 8, 9]).as_deref(), Some("still in use by process 8, 9"));
    }

    #[test]
    fn gpu_residue_includes_memory_only_if_it_is_a_proof() {
        let mut before = Before::default();
        before.note("GPU-a", &traces(0, &[]));
        let left = |now: &Traces, shared| before.left("GPU-a", now, shared, |_| false);
        assert_eq!(
            left(&traces(1 << 30, &[]), false).as_deref(),
            Some("1024 MiB are in use without a process; at most 256 MiB were expected")
        );
        assert_eq!(left(&traces(1 << 30, &[]), true), None, "a shared device");
        assert_eq!(left(&Traces::default(), false), None, "memory of the kernel, or of a screen");
    }

    #[test]
    fn gpu_residue_on_a_shared_device_is_only_dead_processes() {
        let before = Before::default();
        let lives = |pid| pid == 5;
        assert_eq!(before.left("GPU-a", &traces(0, &[5]), true, lives), None);
        assert_eq!(
            before.left("GPU-a", &traces(0, &[5, 6]), true, lives).as_deref(),
            Some("still in use by process 6")
        );
        // The state before the grant is unknown, because an earlier agent granted the device.
        assert_eq!(before.left("GPU-a", &traces(UNKNOWN_IDLE, &[]), false, lives), None);
    }
}
