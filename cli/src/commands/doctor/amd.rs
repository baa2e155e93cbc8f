//! Whether the driver lists all AMD GPUs of this machine.

use super::finding::Finding;
use muster_devices::amd::{Search, list};
use muster_model::workers::gpu_count::GpuMaker;
use std::collections::{BTreeMap, BTreeSet};

const CHECK: &str = "amd gpus";

/// `None` if the machine has none.
pub fn check(search: &Search) -> Option<Finding> {
    let slots = muster_devices::bus::count(&search.root, GpuMaker::Amd, 0).on_bus as usize;
    let all = list(&Search { has_integrated: true, ..search.clone() });
    let offered = list(search).devices;
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut hives = BTreeSet::new();
    for (device, amd) in offered.iter().filter_map(|device| Some((device, device.amd.as_ref()?))) {
        let name = format!("{} {}", device.model, amd.target);
        *kinds.entry(format!("AMD {} with {} compute units", name.trim(), amd.compute_units)).or_default() +=
            1;
        hives.extend((amd.hive != 0).then_some(amd.hive));
    }
    let is_first = |device: &&muster_devices::Device| {
        device.amd.as_ref().is_some_and(|amd| amd.partition.is_none_or(|part| part == 0))
    };
    let found = all.devices.iter().filter(is_first).count();
    let separate =
        list(&Search { has_integrated: false, ..search.clone() }).devices.iter().filter(is_first).count();
    Some(if let Some(first) = all.unread.first() {
        let hint = "run the worker as root or in the group of /dev/kfd, and see `dmesg | grep amdgpu`";
        Finding::warning(CHECK, format!("{found} AMD GPUs are usable; cannot read {first}"), hint)
    } else if separate < slots {
        let hint = "load the driver with `modprobe amdgpu`, and see `dmesg | grep amdgpu`";
        Finding::warning(CHECK, format!("the driver lists only {separate} of {slots} AMD GPUs"), hint)
    } else if all.devices.is_empty() {
        return None;
    } else if offered.is_empty() {
        Finding::skipped(CHECK, "an integrated AMD GPU is offered only with devices.amd_integrated")
    } else {
        let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        Finding::ok(CHECK, format!("{}; GPUs: {found}; XGMI groups: {}", kinds.join(", "), hives.len()))
    })
}
