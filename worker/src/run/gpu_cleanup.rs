//! Waits until an attempt's devices are free after its processes have ended. The end of the attempt
//! is reported only afterwards, so that the next task does not get a device whose memory the driver
//! has not released yet.

use muster_devices::{Devices, Residue};
use muster_format::Stored;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time for the driver to clean up after a process. The lease continues in the meantime.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between two checks. Each check reads the driver.
const PAUSE: Duration = Duration::from_millis(100);

/// A real device of an attempt, and whether it is shared with other attempts.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, Stored)]
pub struct HeldDevice {
    pub uuid: String,
    pub shared: bool,
}

/// Waits until all devices are free, for at most [`PATIENCE`] in total. A device that is not free
/// is reported as a device event.
pub async fn vacate(devices: &dyn Devices, held: &[HeldDevice]) {
    within(PATIENCE, PAUSE, devices, held).await;
}

async fn within(patience: Duration, pause: Duration, devices: &dyn Devices, held: &[HeldDevice]) {
    let give_up = Instant::now() + patience;
    // One device can use up the time. The readings of the others during that wait count for them.
    let ended = std::time::Instant::now();
    for HeldDevice { uuid, shared } in held {
        let mut since = ended;
        let mut last_left = None;
        loop {
            let is_late = Instant::now() >= give_up;
            match devices.residue(uuid, *shared, since) {
                Residue::Clean => break,
                Residue::Left(reason) if is_late => {
                    tracing::error!(uuid, reason, "a GPU is not clean after its task");
                    devices.not_clean(uuid, &reason);
                    break;
                }
                Residue::Left(reason) => {
                    last_left = Some(reason);
                    since = std::time::Instant::now();
                }
                Residue::Unknown if is_late => {
                    let silence = "the driver did not report whether the GPU is free";
                    devices.not_clean(uuid, last_left.as_deref().unwrap_or(silence));
                    break;
                }
                Residue::Unreadable if is_late => {
                    tracing::warn!(uuid, "cannot check a GPU after its task: the driver does not answer");
                    break;
                }
                Residue::Unknown | Residue::Unreadable => {}
            }
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_devices::{Device, Event, Health, Sample};
    use parking_lot::Mutex;

    /// Returns the given results in order, and repeats the last one.
    struct Script {
        says: Vec<Residue>,
        asked: Mutex<usize>,
        told: Mutex<Vec<String>>,
    }

    impl Script {
        fn new(says: &[Residue]) -> Self {
            Self { says: says.to_vec(), asked: Mutex::default(), told: Mutex::default() }
        }
    }

    impl Devices for Script {
        fn fingerprint(&self) -> Vec<Device> {
            Vec::new()
        }
        fn health(&self) -> Vec<(String, Health)> {
            Vec::new()
        }
        fn sample(&self) -> Vec<Sample> {
            Vec::new()
        }
        fn events(&self) -> Vec<Event> {
            Vec::new()
        }
        fn residue(&self, _: &str, _: bool, _: std::time::Instant) -> Residue {
            let mut asked = self.asked.lock();
            *asked += 1;
            self.says[(*asked - 1).min(self.says.len() - 1)].clone()
        }
        fn not_clean(&self, uuid: &str, reason: &str) {
            self.told.lock().push(format!("{uuid}: {reason}"));
        }
    }

    fn held() -> Vec<HeldDevice> {
        vec![HeldDevice { uuid: "GPU-a".into(), shared: false }]
    }

    #[tokio::test]
    async fn gpu_cleanup_waits_until_the_device_is_clean() {
        let left = || Residue::Left("still in use by process 7".into());
        let script = Script::new(&[Residue::Unknown, left(), left(), Residue::Clean]);
        within(Duration::from_secs(600), Duration::ZERO, &script, &held()).await;
        assert_eq!((*script.asked.lock(), script.told.lock().len()), (4, 0));
    }

    #[tokio::test]
    async fn gpu_cleanup_reports_a_device_that_stays_in_use() {
        let script = Script::new(&[Residue::Left("still in use by process 7".into())]);
        within(Duration::ZERO, Duration::ZERO, &script, &held()).await;
        assert_eq!(*script.told.lock(), ["GPU-a: still in use by process 7"]);
    }

    /// `GPU-a` stays in use. Each GPU was last read when `GPU-a` was first asked about.
    #[derive(Default)]
    struct OneInUse {
        read: std::sync::OnceLock<std::time::Instant>,
        told: Mutex<Vec<String>>,
    }

    impl Devices for OneInUse {
        fn fingerprint(&self) -> Vec<Device> {
            Vec::new()
        }
        fn sample(&self) -> Vec<Sample> {
            Vec::new()
        }
        fn events(&self) -> Vec<Event> {
            Vec::new()
        }
        fn residue(&self, uuid: &str, _: bool, since: std::time::Instant) -> Residue {
            match uuid {
                _ if *self.read.get_or_init(|| since) < since => Residue::Unknown,
                "GPU-a" => Residue::Left("in use".into()),
                _ => Residue::Clean,
            }
        }
        fn not_clean(&self, uuid: &str, reason: &str) {
            self.told.lock().push(format!("{uuid}: {reason}"));
        }
    }

    #[tokio::test]
    async fn gpu_cleanup_blames_only_the_device_that_stays_in_use() {
        let devices = OneInUse::default();
        let held = ["GPU-a", "GPU-b"].map(|uuid| HeldDevice { uuid: uuid.into(), shared: false });
        within(Duration::from_millis(20), Duration::from_millis(1), &devices, &held).await;
        assert_eq!(*devices.told.lock(), ["GPU-a: in use"]);
    }

    #[tokio::test]
    async fn gpu_cleanup_blames_no_device_for_the_driver() {
        let script = Script::new(&[Residue::Unreadable]);
        within(Duration::ZERO, Duration::ZERO, &script, &held()).await;
        assert_eq!(*script.told.lock(), [""; 0]);
    }

    #[tokio::test]
    async fn gpu_cleanup_gives_up_on_a_silent_driver() {
        let script = Script::new(&[Residue::Unknown]);
        within(Duration::ZERO, Duration::ZERO, &script, &held()).await;
        assert_eq!(*script.told.lock(), ["GPU-a: the driver did not report whether the GPU is free"]);
    }
}
