//! The device nodes that an attempt cannot open: those of GPUs that were not granted, and, without
//! any granted GPU, the driver's own nodes too.

use crate::{Amd, Device, Inventory};
use muster_isolation::cgroup::devices::Node;
use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

/// NVIDIA's registered major number: `/dev/nvidia0` and following, and the control nodes with the
/// highest numbers.
const NVIDIA: u32 = 195;
/// `/dev/nvidiactl` and `/dev/nvidia-modeset`.
const CONTROL: [u32; 2] = [255, 254];
/// `/dev/nvidia-uvm` and `/dev/nvidia-uvm-tools`.
const UVM: [u32; 2] = [0, 1];

/// The major numbers that the kernel assigned to the driver's other nodes when it loaded the
/// driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Majors {
    pub uvm: Option<u32>,
    /// The major number of `/dev/nvidia-caps`.
    pub caps: Option<u32>,
}

impl Majors {
    /// Reads the numbers of this machine.
    #[must_use]
    pub fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/devices").unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let of = |name: &str| {
            let entry = |line: &str| {
                line.trim().split_once(' ').map(|(n, what)| (n.to_owned(), what.trim().to_owned()))
            };
            let (number, _) = text.lines().filter_map(entry).find(|(_, what)| what == name)?;
            number.parse().ok()
        };
        Self { uvm: of("nvidia-uvm"), caps: of("nvidia-caps") }
    }
}

/// The nodes that an attempt with the devices at `granted` cannot open. Empty on a machine without
/// real devices.
#[must_use]
pub fn denied(all: &[Device], granted: &[usize], majors: Majors, dev: &Path) -> Vec<Node> {
    let real = || all.iter().filter(|device| !device.simulated);
    if real().next().is_none() {
        return Vec::new();
    }
    let given: Vec<&Device> = granted.iter().filter_map(|n| all.get(*n)).collect();
    let mine: BTreeSet<u32> = given.iter().filter_map(|device| device.minor).collect();
    // Nodes of GPUs that the worker does not offer, such as one that did not answer at startup, are
    // denied to all attempts.
    let minors: BTreeSet<u32> = real().filter_map(|device| device.minor).chain(present(dev)).collect();
    let mut nodes: Vec<Node> =
        minors.difference(&mine).map(|minor| Node { major: NVIDIA, minor: *minor }).collect();
    let has_gpu = given.iter().any(|device| !device.simulated && device.amd.is_none());
    if has_gpu && !are_separable(all) {
        nodes.clear();
    }
    if let Some(major) = majors.caps {
        let caps = |devices: &mut dyn Iterator<Item = &Device>| -> BTreeSet<u32> {
            devices.filter_map(|d| d.mig.as_ref()).flat_map(|mig| mig.caps.clone()).collect()
        };
        let (every, own) = (caps(&mut real()), caps(&mut given.iter().copied()));
        nodes.extend(every.difference(&own).map(|minor| Node { major, minor: *minor }));
    }
    if !has_gpu {
        nodes.extend(of_all_gpus(dev));
        nodes.extend(CONTROL.map(|minor| Node { major: NVIDIA, minor }));
        nodes.extend(majors.uvm.into_iter().flat_map(|major| UVM.map(|minor| Node { major, minor })));
    }
    nodes
}

/// Whether each NVIDIA GPU has a node of its own. On WSL2, all are behind `/dev/dxg` and have no minor number,
/// so a task with one of them can open all.
#[must_use]
pub fn are_separable(all: &[Device]) -> bool {
    all.iter().all(|device| device.simulated || device.amd.is_some() || device.minor.is_some())
}

/// The AMD devices among those at `granted`.
pub fn of_amd<'a>(all: &'a [Device], granted: &[usize]) -> impl Iterator<Item = &'a Amd> {
    granted.iter().filter_map(move |n| all.get(*n)?.amd.as_ref())
}

/// The nodes of AMD's driver that an attempt with the devices at `granted` cannot open.
pub fn denied_amd(inventory: &Inventory, granted: &[usize]) -> impl Iterator<Item = Node> {
    let all = inventory.amd_nodes.iter().copied();
    all.filter(move |node| of_amd(&inventory.devices, granted).all(|own| !own.nodes.contains(node)))
}

/// Creates the device files that CUDA needs besides those of the driver. The first CUDA program of a machine
/// creates them, if it runs as root. The driver may need long.
pub(crate) fn create_cuda_files(dev: &Path, program: &str) {
    let exists = |name: &str| dev.join(name).exists();
    if !exists("nvidiactl") || exists("nvidia-uvm") {
        return;
    }
    let made = std::process::Command::new(program).args(["-c0", "-u"]).status();
    if !made.as_ref().is_ok_and(std::process::ExitStatus::success) {
        tracing::warn!(
            ?made,
            "cannot create /dev/nvidia-uvm, which CUDA needs; run `nvidia-modprobe -c0 -u` as root"
        );
    }
}

/// The IMEX channels, the nodes of `NVSwitch` and `NVLink`, and that of WSL2.
fn of_all_gpus(dev: &Path) -> Vec<Node> {
    let entries = |dir: &Path| -> Vec<std::fs::DirEntry> {
        std::fs::read_dir(dir).into_iter().flatten().flatten().collect()
    };
    let mut all = entries(dev);
    all.retain(|it| it.file_name() == "dxg" || it.file_name().to_string_lossy().starts_with("nvidia-nv"));
    all.extend(entries(&dev.join("nvidia-caps-imex-channels")));
    let files = all.iter().filter_map(|entry| std::fs::metadata(entry.path()).ok());
    let numbers = files.filter(|file| file.file_type().is_char_device()).map(|file| file.rdev());
    numbers
        .map(|number| Node { major: rustix::fs::major(number), minor: rustix::fs::minor(number) })
        .collect()
}

/// The numbers of `nvidia0`, `nvidia1` … in a directory of device nodes.
fn present(dev: &Path) -> BTreeSet<u32> {
    let entries = std::fs::read_dir(dev).into_iter().flatten().flatten();
    entries.filter_map(|e| e.file_name().to_str()?.strip_prefix("nvidia")?.parse().ok()).collect()
}

/// The initial CPUs of an attempt: those near its devices. Empty, which means all CPUs, if they are
/// unknown for a device or fewer than the attempt requested.
#[must_use]
pub fn near(all: &[Device], granted: &[usize], cpu_millis: u32) -> Vec<u32> {
    let given: Vec<&Device> = granted.iter().filter_map(|n| all.get(*n)).collect();
    if given.is_empty() || given.iter().any(|device| device.cpus.is_empty()) {
        return Vec::new();
    }
    let cpus: BTreeSet<u32> = given.iter().flat_map(|device| device.cpus.iter().copied()).collect();
    let enough = cpus.len() as u64 * 1000 >= u64::from(cpu_millis);
    if enough { cpus.into_iter().collect() } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mig;

    fn gpus() -> Vec<Device> {
        let gpu =
            |n: u32| Device { index: n, minor: Some(n), cpus: vec![2 * n, 2 * n + 1], ..Device::default() };
        (0..3).map(gpu).collect()
    }

    fn numbers(nodes: &[Node]) -> Vec<(u32, u32)> {
        nodes.iter().map(|n| (n.major, n.minor)).collect()
    }

    #[test]
    fn gpu_nodes_of_other_tasks_are_denied() {
        let dev = tempfile::tempdir().unwrap();
        for name in ["nvidia0", "nvidia7", "nvidiactl", "nvidia-uvm"] {
            std::fs::write(dev.path().join(name), "").unwrap();
        }
        let majors = Majors { uvm: Some(511), caps: None };
        let one = denied(&gpus(), &[1], majors, dev.path());
        assert_eq!(numbers(&one), [(195, 0), (195, 2), (195, 7)]);
        let none = denied(&gpus(), &[], majors, dev.path());
        let all = [(195, 0), (195, 1), (195, 2), (195, 7), (195, 255), (195, 254), (511, 0), (511, 1)];
        assert_eq!(numbers(&none), all);
    }

    #[test]
    fn mig_instance_needs_its_gpu_and_two_capabilities() {
        let instance = |n: u32, caps: Vec<u32>| Device {
            index: n,
            minor: Some(0),
            mig: Some(Mig { profile: "1g.10gb".into(), parent: "GPU-a".into(), caps }),
            ..Device::default()
        };
        let all = [instance(0, vec![3, 4]), instance(1, vec![12, 13])];
        let majors = Majors { uvm: None, caps: Some(237) };
        let first = denied(&all, &[0], majors, Path::new("/nonexistent"));
        assert_eq!(numbers(&first), [(237, 12), (237, 13)]);
    }

    #[test]
    fn gpu_nodes_of_simulated_devices_do_not_exist() {
        let device = Device { simulated: true, ..Device::default() };
        assert_eq!(denied(&[device], &[], Majors::default(), Path::new("/dev")), []);
    }

    #[test]
    fn cpu_affinity_is_near_the_devices_if_there_are_enough_cpus() {
        assert_eq!(near(&gpus(), &[0, 2], 4000), [0, 1, 4, 5]);
        assert_eq!(near(&gpus(), &[0], 3000), [0; 0]);
        assert_eq!(near(&gpus(), &[], 1000), [0; 0]);
        let unknown = [Device::default()];
        assert_eq!(near(&unknown, &[0], 1000), [0; 0]);
    }

    #[test]
    fn gpu_major_numbers_are_parsed_from_proc_devices() {
        let text =
            "Character devices:\n  1 mem\n195 nvidia\n237 nvidia-caps\n511 nvidia-uvm\n\nBlock devices:\n";
        assert_eq!(Majors::parse(text), Majors { uvm: Some(511), caps: Some(237) });
    }

    #[test]
    fn imex_channels_and_switches_are_denied_without_a_gpu() {
        let dev = tempfile::tempdir().unwrap();
        std::fs::create_dir(dev.path().join("nvidia-caps-imex-channels")).unwrap();
        for (name, like) in
            [("nvidia-nvswitch0", "/dev/null"), ("nvidia-caps-imex-channels/channel0", "/dev/zero")]
        {
            std::os::unix::fs::symlink(like, dev.path().join(name)).unwrap();
        }
        let of = |granted: &[usize]| numbers(&denied(&gpus(), granted, Majors::default(), dev.path()));
        for node in [(1, 3), (1, 5)] {
            assert!(of(&[]).contains(&node) && !of(&[0]).contains(&node));
        }
    }

    #[test]
    fn wsl_gpus_are_denied_only_to_tasks_without_one() {
        let dev = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/null", dev.path().join("dxg")).unwrap();
        let all = [Device::default(), Device::default()];
        let of = |granted: &[usize]| numbers(&denied(&all, granted, Majors::default(), dev.path()));
        assert!(of(&[]).contains(&(1, 3)) && !are_separable(&all));
        assert_eq!(of(&[1]), []);
    }

    #[test]
    fn cuda_files_are_created_once_the_driver_is_there() {
        let dev = tempfile::tempdir().unwrap();
        let (program, uvm) = (dev.path().join("modprobe"), dev.path().join("nvidia-uvm"));
        // Another process writes the script, so that no child of another test inherits it while it is open.
        let write = "printf '#!/bin/sh\\n: >%s\\n' \"$1\" >\"$0\" && chmod +x \"$0\"";
        std::process::Command::new("sh").args(["-c", write]).args([&program, &uvm]).status().unwrap();
        for exists in [false, true] {
            create_cuda_files(dev.path(), program.to_str().unwrap());
            assert_eq!(uvm.exists(), exists);
            std::fs::write(dev.path().join("nvidiactl"), "").unwrap();
        }
    }
}
