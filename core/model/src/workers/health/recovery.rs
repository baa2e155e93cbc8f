//! The recovery action of a GPU: what the driver requires before the GPU can be used again, such as a
//! reset. The worker reads it. The leader only needs to know whether the worker can.

use crate::workers::worker::WorkerSpec;

/// The XID with which the driver reports that the recovery action of a GPU has changed.
pub const RECOVERY_CHANGED: u32 = 154;
/// The first major version of the driver that tells programs the recovery action.
const DRIVER_MIN: u32 = 570;

/// Whether the worker reads the recovery actions of its GPUs. A GPU for which the driver requires an
/// action then never passes a check.
#[must_use]
pub(super) fn is_read_by(worker: &WorkerSpec) -> bool {
    let driver = worker.driver.split('.').next().and_then(|major| major.parse().ok()).unwrap_or(0);
    driver >= DRIVER_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_action_needs_a_new_driver() {
        for (driver, version, expected) in [
            ("570.86.15", "0.2.0", true),
            ("580.95", "1.0.0", true),
            ("565.57.01", "0.2.0", false),
            ("", "0.2.0", false),
        ] {
            let (driver, version) = (driver.to_owned(), version.to_owned());
            let worker = WorkerSpec { driver, version, ..WorkerSpec::default() };
            assert_eq!(is_read_by(&worker), expected, "{worker:?}");
        }
    }
}
