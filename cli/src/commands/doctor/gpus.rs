//! Whether the driver lists all NVIDIA GPUs of this machine.

use super::finding::Finding;
use crate::daemon_failure::chain;
use muster_devices::nvml::{Listed, Nvml, NvmlError, Options};
use muster_worker::config::DevicesConfig;
use std::fs;
use std::path::Path;

const CHECK: &str = "gpus";
/// The PCI classes of display controllers: VGA, and those without an output.
const DISPLAY: [&str; 2] = ["0x0300", "0x0302"];
/// Exists while the kernel module is loaded, also on machines whose GPU is no PCI device.
const KERNEL_DRIVER: &str = "proc/driver/nvidia/version";

/// Opens the driver, which can take some seconds.
pub fn check(devices: &DevicesConfig) -> Finding {
    let root = devices.root();
    let gpus = count(&root.join("sys/bus/pci/devices"), "0x10de", DISPLAY);
    if gpus == 0 && devices.nvml_path.is_none() && !root.join(KERNEL_DRIVER).exists() {
        return Finding::skipped(CHECK, "this machine has no NVIDIA GPU");
    }
    let options = Options { library: devices.nvml(), ..Options::default() };
    let opened = Nvml::open(&options);
    let unready = opened.iter().flat_map(muster_devices::Devices::sample).find_map(|it| it.fabric?.unready);
    match unready {
        Some(why) => Finding::error(CHECK, why, "see `Fabric` in `nvidia-smi -q`"),
        None => judge(gpus, opened.map(|nvml| nvml.listed().clone())),
    }
}

/// The number of a vendor's GPUs among the PCI devices. Those that a virtual machine uses do not count.
pub fn count(devices: &Path, vendor: &str, classes: [&str; 2]) -> usize {
    let Ok(entries) = fs::read_dir(devices) else { return 0 };
    let is_gpu = |dir: &Path| {
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
        let driver = fs::read_link(dir.join("driver")).unwrap_or_default();
        let is_display = classes.iter().any(|class| read("class").starts_with(class));
        is_display && read("vendor").trim() == vendor && !driver.ends_with("vfio-pci")
    };
    entries.flatten().filter(|entry| is_gpu(&entry.path())).count()
}

fn judge(gpus: usize, listed: Result<Listed, NvmlError>) -> Finding {
    let listed = match listed {
        Ok(listed) => listed,
        Err(error) => {
            let hint = match error.hint() {
                _ if error.is_absence() => "install the NVIDIA driver, version 510 or later",
                "" => "run `nvidia-smi`; if it does not answer either, restart this machine",
                hint => hint,
            };
            return Finding::error(CHECK, format!("cannot use the GPUs: {}", chain(&error)), hint);
        }
    };
    let found = listed.gpus.len();
    if found < gpus || listed.silent > 0 {
        let all = gpus.max(found + listed.silent);
        let hint = "`nvidia-smi` and `dmesg | grep -i nvrm` tell why the others are missing";
        return Finding::error(CHECK, format!("the driver lists only {found} of {all} GPUs"), hint);
    }
    let (version, (major, minor)) = (&listed.driver.version, listed.driver.cuda);
    Finding::ok(CHECK, format!("{found} with driver {version} and CUDA {major}.{minor}"))
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;
    use std::time::Duration;

    #[test]
    fn gpus_are_counted_among_the_pci_devices() {
        let top = std::env::temp_dir().join(format!("muster-doctor-pci-{}", std::process::id()));
        for (name, vendor, class) in [
            ("gpu", "0x10de\n", "0x030200\n"),
            ("vga", "0x10de\n", "0x030000\n"),
            ("audio", "0x10de\n", "0x040300\n"),
            ("other", "0x1234\n", "0x030000\n"),
        ] {
            let dir = top.join(name);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("vendor"), vendor).unwrap();
            fs::write(dir.join("class"), class).unwrap();
        }
        std::os::unix::fs::symlink("/drivers/vfio-pci", top.join("vga/driver")).unwrap();
        assert_eq!(count(&top, "0x10de", DISPLAY), 1);
        fs::remove_dir_all(&top).unwrap();
    }

    #[test]
    fn gpus_that_the_driver_does_not_list_are_an_error() {
        let listed = |gpus: usize, silent| Listed {
            devices: Vec::new(),
            driver: muster_devices::Driver { version: "570.86".into(), cuda: (12, 8) },
            gpus: vec![(String::new(), String::new()); gpus],
            silent,
        };
        assert_eq!(judge(2, Ok(listed(2, 0))).result, "2 with driver 570.86 and CUDA 12.8");
        assert_eq!(judge(8, Ok(listed(7, 0))).result, "the driver lists only 7 of 8 GPUs");
        assert_eq!(judge(8, Ok(listed(7, 1))).state, State::Error);
        let hung = judge(1, Err(NvmlError::Hung(Duration::from_secs(10))));
        assert!(hung.state == State::Error && hung.hint.unwrap().contains("`nvidia-smi`"));
    }
}
