//! Injects faults into simulated devices. Tests and drills write the faults to a file while the
//! worker runs.
//!
//! Each line has the form `WHAT WHICH [TEXT]`. WHAT is `xid 79`, `ecc`, `lost`, `thermal`, `hung`,
//! a condition or `recovered`, and WHICH is a UUID or a number. Only lines that are added after the worker's
//! start have an effect, and only after they end with a newline.
//!
//! The lines `load WHICH PERCENT` and `foreign WHICH SIZE` set what a device measures, until a later line with
//! another value or with `none`. They describe a state and no event, so they also hold from before the start.

use crate::event::{Event, EventKind, seen};
use crate::simulated::{Simulated, SimulatedUse, UseLine, named_device, uses_of};
use crate::{Device, Devices, Health, Sample};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// Name of the file in the worker's data directory, unless `devices.fault_file` is set.
pub const NAME: &str = "gpu-faults";

/// Simulated devices with faults from a file.
#[derive(Debug)]
pub struct Faulty {
    devices: Simulated,
    uuids: Vec<String>,
    file: Mutex<FaultFile>,
}

/// Creates the simulated devices of a worker with its fault file.
#[must_use]
pub fn faulty(path: PathBuf, devices: Simulated) -> Arc<dyn Devices> {
    let uuids: Vec<String> = devices.fingerprint().into_iter().map(|device| device.uuid).collect();
    let file = Mutex::new(FaultFile::open(path, &uuids));
    Arc::new(Faulty { devices, uuids, file })
}

impl Devices for Faulty {
    fn fingerprint(&self) -> Vec<Device> {
        self.devices.fingerprint()
    }

    fn health(&self) -> Vec<(String, Health)> {
        let file = self.file.lock();
        let of =
            |uuid: &String| file.sick.get(uuid).map_or(Health::Healthy, |why| Health::Unhealthy(why.clone()));
        self.uuids.iter().map(|uuid| (uuid.clone(), of(uuid))).collect()
    }

    fn sample(&self) -> Vec<Sample> {
        let file = self.file.lock();
        let measured = |sample: Sample| match file.uses.get(&sample.uuid) {
            Some(simulated) => simulated.added_to(sample),
            None => sample,
        };
        self.devices.sample().into_iter().map(measured).collect()
    }

    fn events(&self) -> Vec<Event> {
        if self.uuids.is_empty() { Vec::new() } else { self.file.lock().events(&self.uuids) }
    }
}

/// The fault file, the number of lines already read, and the current faults.
#[derive(Debug)]
pub struct FaultFile {
    path: PathBuf,
    /// Number of lines already read.
    lines: usize,
    changed: Option<(SystemTime, u64)>,
    /// UUIDs of the faulty devices, with the reasons.
    pub sick: BTreeMap<String, String>,
    /// What the devices measure, by UUID.
    uses: BTreeMap<String, SimulatedUse>,
}

impl FaultFile {
    /// Opens the file at `path`, which may not exist yet.
    #[must_use]
    pub fn open(path: PathBuf, uuids: &[String]) -> Self {
        let mut file = Self { path, lines: 0, changed: None, sick: BTreeMap::new(), uses: BTreeMap::new() };
        let lines = file.read();
        file.lines = lines.len();
        file.uses = uses_of(&lines, uuids);
        file
    }

    /// The complete lines, if the file has changed since the last read.
    fn read(&mut self) -> Vec<String> {
        let found = std::fs::metadata(&self.path).and_then(|meta| Ok((meta.modified()?, meta.len()))).ok();
        if found.is_none() || found == self.changed {
            return Vec::new();
        }
        self.changed = found;
        let bytes = std::fs::read(&self.path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let complete = text.rfind('\n').map_or("", |end| &text[..end]);
        complete.lines().map(str::to_owned).collect()
    }

    /// The events of the lines that were added since the last call. `uuids` are the worker's
    /// devices by number.
    pub fn events(&mut self, uuids: &[String]) -> Vec<Event> {
        let lines = self.read();
        if lines.is_empty() {
            return Vec::new();
        }
        // A shorter file was rewritten, so all of its lines are new.
        let first = if lines.len() < self.lines { 0 } else { self.lines };
        self.lines = lines.len();
        self.uses = uses_of(&lines, uuids);
        let mut events = Vec::new();
        for (number, line) in lines.iter().enumerate().skip(first) {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let parsed = match UseLine::parse(line, uuids) {
                Ok(Some(_)) => continue,
                Ok(None) => event(line, uuids),
                Err(reason) => Err(reason),
            };
            match parsed {
                Ok(event) => {
                    self.note(&event);
                    events.push(event);
                }
                Err(reason) => {
                    tracing::warn!(file = %self.path.display(), line = number + 1, reason,
                        "ignored an invalid line of the fault file");
                }
            }
        }
        events
    }

    fn note(&mut self, event: &Event) {
        match &event.kind {
            EventKind::Recovered => {
                self.sick.remove(&event.uuid);
            }
            EventKind::Xid(_) => {}
            kind => {
                self.sick.insert(event.uuid.clone(), format!("{kind:?}"));
            }
        }
    }
}

fn event(line: &str, uuids: &[String]) -> Result<Event, String> {
    let mut words = line.split_whitespace();
    let mut next =
        |what: &str| words.next().ok_or_else(|| format!("`{line}` is incomplete: {what} is missing"));
    let kind = match next("the kind of fault")? {
        "xid" => {
            let code = next("the XID code")?;
            EventKind::Xid(code.parse().map_err(|_| format!("`{code}` is not an XID code"))?)
        }
        "ecc" => EventKind::EccUncorrected,
        "lost" => EventKind::LostFromBus,
        "thermal" => EventKind::Thermal,
        "hung" => EventKind::DriverHung,
        "recovered" => EventKind::Recovered,
        other => EventKind::Condition(other.parse().map_err(|_| {
            format!(
                "`{other}` is not one of load, foreign, xid, ecc, lost, thermal, hung, recovered, fabric_not_ready, \
                 nvlink_degraded, remapping_failed, power_brake"
            )
        })?),
    };
    let uuid = named_device(next("the device")?, uuids)?;
    Ok(seen(uuid, kind, words.collect::<Vec<_>>().join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// (device, kind, detail) of the added events.
    fn added(file: &mut FaultFile) -> Vec<(String, EventKind, String)> {
        let uuids = ["GPU-a".to_owned(), "GPU-b".to_owned()];
        file.events(&uuids).into_iter().map(|e| (e.uuid, e.kind, e.detail)).collect()
    }

    #[test]
    fn fault_file_lines_become_events_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("faults");
        std::fs::write(&path, "xid 48 0\n").unwrap();
        let mut file = FaultFile::open(path.clone(), &[]);
        assert_eq!(added(&mut file), []);

        std::fs::write(&path, "xid 48 0\nxid 79 1 pid 7\nbroken\nxid 1").unwrap();
        assert_eq!(added(&mut file), [("GPU-b".into(), EventKind::Xid(79), "pid 7".into())]);
        assert_eq!(added(&mut file), []);

        std::fs::write(&path, "thermal GPU-a\n").unwrap();
        assert_eq!(added(&mut file), [("GPU-a".into(), EventKind::Thermal, String::new())]);
        assert!(file.sick.contains_key("GPU-a"));
        std::fs::write(&path, "thermal GPU-a\nrecovered 0\n").unwrap();
        assert_eq!(added(&mut file), [("GPU-a".into(), EventKind::Recovered, String::new())]);
        assert!(file.sick.is_empty());
    }

    #[test]
    fn fault_file_errors_name_the_missing_part() {
        let uuids = ["GPU-a".to_owned()];
        for (line, word) in [
            ("xid", "code"),
            ("xid x 0", "`x`"),
            ("xid 79", "device"),
            ("xid 79 5", "`5`"),
            ("boom 0", "boom"),
        ] {
            let reason = event(line, &uuids).expect_err(line);
            assert!(reason.contains(word), "{line}: {reason}");
        }
    }

    #[test]
    fn fault_file_with_invalid_utf8_keeps_its_other_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("faults");
        let mut file = FaultFile::open(path.clone(), &[]);
        std::fs::write(&path, b"\xff\nthermal 0\n").unwrap();
        assert_eq!(added(&mut file), [("GPU-a".into(), EventKind::Thermal, String::new())]);
    }

    #[test]
    fn fault_file_sets_the_load_and_the_foreign_memory_of_simulated_gpus() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("faults");
        std::fs::write(&path, "foreign 1 78GiB\n").unwrap();
        let gpus = faulty(path.clone(), Simulated::parse("2xH100-80GiB", "w1").unwrap());
        let measured = || {
            assert_eq!(gpus.events(), []);
            gpus.sample().iter().map(|it| (it.utilization_permille, it.memory_used)).collect::<Vec<_>>()
        };
        assert_eq!(measured(), [(None, None), (None, Some(78 << 30))]);
        std::fs::write(&path, "foreign 1 78GiB\nload 0 85%\nload 0 101\nload 1 0\nforeign 1 none\n").unwrap();
        assert_eq!(measured(), [(Some(850), Some(0)), (Some(0), Some(0))]);
    }
}
