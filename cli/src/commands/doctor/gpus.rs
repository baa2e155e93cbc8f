//! Whether the driver lists all NVIDIA GPUs of this machine.

use super::finding::Finding;
use crate::daemon_failure::chain;
use muster_devices::bus;
use muster_devices::nvml::{Listed, Nvml, NvmlError, Options};
use muster_model::workers::gpu_count::GpuMaker;
use muster_worker::config::DevicesConfig;

const CHECK: &str = "gpus";
/// Exists while the kernel module is loaded, also on machines whose GPU is no PCI device.
const KERNEL_DRIVER: &str = "proc/driver/nvidia/version";

/// Opens the driver, which can take some seconds.
pub fn check(devices: &DevicesConfig) -> Finding {
    let root = devices.root();
    let gpus =
        if bus::is_restricted(&root) { 0 } else { bus::count(&root, GpuMaker::Nvidia, 0).on_bus as usize };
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
