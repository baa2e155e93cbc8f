//! The worker's measurements: CPU, memory, disk, load, devices and ports. Only the labels that
//! follow from them enter the log.

use crate::config::WorkerConfig;
use muster_devices::Devices;
use muster_devices::ports::Ports;
use muster_host::clock::wall_ms;
use muster_model::workers::network::{CLIQUE_LABEL, FAILED_PORT_LABEL, UNMET_PORTS_LABEL, gang_ports};
use muster_model::workers::telemetry::{MachineSample, Telemetry};
use muster_model::workers::worker::WorkerSpec;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Time between two measurements.
pub const EVERY: Duration = Duration::from_secs(5);

/// Measures one machine. CPU usage is measured from one measurement to the next.
pub struct Gauge {
    system: Option<sysinfo::System>,
    /// The directory in which attempts write.
    dir: PathBuf,
    ports: Ports,
}

impl Gauge {
    #[must_use]
    pub fn new(config: &WorkerConfig) -> Self {
        let mut system = sysinfo::System::new().ok();
        if let Some(system) = &mut system {
            system.refresh_cpu_usage();
        }
        let ports = Ports::new(config.devices.infiniband_path.as_deref(), Some(&config.data_dir))
            .only(config.devices.gang_ports.clone());
        Self { system, dir: config.data_dir.clone(), ports }
    }

    /// Measures the current values. Unavailable ones are zero.
    pub fn measure(&mut self, devices: &dyn Devices) -> Telemetry {
        let at = i64::try_from(wall_ms()).unwrap_or(i64::MAX);
        Telemetry {
            at,
            entered: Vec::new(),
            machine: self.machine(),
            devices: devices.sample(),
            ports: self.ports.sample(),
        }
    }

    /// Sets the labels that describe the networks. Returns whether one has changed.
    pub fn label(&mut self, config: &WorkerConfig, devices: &dyn Devices, spec: &mut WorkerSpec) -> bool {
        let mut set = |name: &str, value: Option<String>| match value {
            Some(value) => spec.labels.insert(name.to_owned(), value.clone()) != Some(value),
            None => spec.labels.remove(name).is_some(),
        };
        let least = usize::from(config.devices.min_ports);
        let ports = self.ports.sample();
        let mut has_changed = set(UNMET_PORTS_LABEL, (gang_ports(&ports) < least).then(|| least.to_string()));
        let failed: Vec<String> = ports.into_iter().filter(|it| it.has_failed).map(|it| it.name).collect();
        has_changed |= set(FAILED_PORT_LABEL, (!failed.is_empty()).then(|| failed.join(",")));
        let joined =
            devices.sample().into_iter().filter_map(|it| it.fabric).filter(|it| it.unready.is_none());
        let mut cliques: BTreeSet<Option<String>> = joined.map(|fabric| fabric.clique).collect();
        // The label stays while the driver is silent. A machine in several cliques has none.
        if let Some(clique) = cliques.pop_first().filter(|_| !config.labels.contains_key(CLIQUE_LABEL)) {
            has_changed |= set(CLIQUE_LABEL, clique.filter(|_| cliques.is_empty()));
        }
        has_changed
    }

    fn machine(&mut self) -> MachineSample {
        let (disk_free, disk_total) = rustix::fs::statvfs(&self.dir).map_or((0, 0), |fs| {
            (fs.f_bavail.saturating_mul(fs.f_frsize), fs.f_blocks.saturating_mul(fs.f_frsize))
        });
        let load = sysinfo::System::load_average().map(|l| [l.one, l.five, l.fifteen]).unwrap_or_default();
        let mut sample = MachineSample {
            disk_free,
            disk_total,
            load_milli: load.map(thousandths),
            ..MachineSample::default()
        };
        if let Some(system) = &mut self.system {
            system.refresh_cpu_usage();
            system.refresh_memory();
            sample.cpu_permille = thousandths(f64::from(system.global_cpu_usage()) / 100.0).min(1000);
            (sample.memory_used, sample.memory_total) = (system.used_memory(), system.total_memory());
        }
        sample
    }
}

/// Converts a float to an integer number of thousandths. All later code uses integers. The cast
/// saturates.
fn thousandths(value: f64) -> u32 {
    (value * 1000.0).round().max(0.0) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_devices::simulated::Simulated;

    #[test]
    fn telemetry_has_the_machine_and_every_device() {
        let devices = Simulated::parse("2xH100-80GB", "w1").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let config = WorkerConfig { data_dir: dir.path().into(), ..WorkerConfig::default() };
        let measured = Gauge::new(&config).measure(&devices);
        let machine = &measured.machine;
        assert!(machine.memory_total > 0 && machine.memory_used <= machine.memory_total, "{machine:?}");
        assert!(machine.disk_total >= machine.disk_free && machine.disk_total > 0, "{machine:?}");
        assert!(machine.cpu_permille <= 1000 && measured.at > 0);
        let uuids: Vec<_> = measured.devices.iter().map(|d| d.uuid.clone()).collect();
        assert_eq!(uuids, devices.fingerprint().iter().map(|d| d.uuid.clone()).collect::<Vec<_>>());
    }

    #[test]
    fn telemetry_thousandths_are_rounded_and_saturate() {
        assert_eq!([0.0, 0.0004, 0.9996, 12.5, -1.0, f64::NAN].map(thousandths), [0, 0, 1000, 12_500, 0, 0]);
    }
}
