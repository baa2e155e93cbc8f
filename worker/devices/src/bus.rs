//! Counts the GPUs on the PCI bus, which has them without a driver too. These files come from the kernel's
//! memory, so a defective GPU cannot block them.

use crate::machine;
use muster_model::workers::gpu_count::{GpuCount, GpuMaker};
use rustix::fs::Access;
use rustix::io::Errno;
use std::path::Path;

/// The GPUs of a manufacturer on the bus of the machine in `root`, of which the driver has `listed` some.
#[must_use]
pub fn count(root: &Path, maker: GpuMaker, listed: usize) -> GpuCount {
    let (vendor, classes) = match maker {
        // Display controllers: VGA, and those without an output.
        GpuMaker::Nvidia => ("0x10de", ["0x0300", "0x0302"]),
        // "Other display controller" and "processing accelerator". A VGA controller may be no GPU for ROCm.
        GpuMaker::Amd => ("0x1002", ["0x0380", "0x1200"]),
    };
    let mut count =
        GpuCount { maker, listed: u32::try_from(listed).unwrap_or(u32::MAX), ..GpuCount::default() };
    for entry in std::fs::read_dir(root.join("sys/bus/pci/devices")).into_iter().flatten().flatten() {
        let dir = entry.path();
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        // A virtual function is a part of another device.
        if read("vendor").trim() != vendor || dir.join("physfn").is_symlink() {
            continue;
        }
        let class = read("class");
        let is_gpu = classes.iter().any(|start| class.starts_with(start));
        if is_passed(&dir) {
            count.passed += u32::from(is_gpu || class.starts_with("0x0300"));
        } else if is_gpu && !(maker == GpuMaker::Amd && crate::amd::is_integrated(&dir)) {
            count.on_bus += 1;
        }
    }
    count
}

/// Whether the device is bound to a driver that keeps it for a virtual machine.
fn is_passed(dir: &Path) -> bool {
    let driver = std::fs::read_link(dir.join("driver")).unwrap_or_default();
    let name = driver.file_name().unwrap_or_default().to_string_lossy();
    name.contains("vfio") || name == "pci-stub" || name == "pciback"
}

/// Whether this process was given only some of the NVIDIA GPUs: by a container runtime, or by the device
/// filter of its cgroup. The bus still shows all of them.
#[must_use]
pub fn is_restricted(root: &Path) -> bool {
    if machine::is_replay(root) {
        return root.join(machine::RESTRICTED).exists();
    }
    let is_denied = |entry: std::fs::DirEntry| {
        let is_gpu = entry.file_name().to_string_lossy().starts_with("nvidia");
        is_gpu && rustix::fs::access(entry.path().as_path(), Access::READ_OK) == Err(Errno::PERM)
    };
    std::env::var("NVIDIA_VISIBLE_DEVICES").is_ok_and(|chosen| chosen != "all")
        || std::fs::read_dir(root.join("dev")).into_iter().flatten().flatten().any(is_denied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpus_are_counted_among_the_pci_devices() {
        let root = tempfile::tempdir().unwrap();
        for (name, vendor, class, link, to) in [
            ("gpu", "0x10de\n", "0x030200\n", "driver", "/drivers/nvidia"),
            ("without-driver", "0x10de\n", "0x030000\n", "subsystem", "/bus/pci"),
            ("passed", "0x10de\n", "0x030200\n", "driver", "/drivers/vfio-pci"),
            ("virtual", "0x10de\n", "0x030200\n", "physfn", "../gpu"),
            ("switch", "0x10de\n", "0x068000\n", "driver", "/drivers/nvidia-nvswitch"),
            ("instinct", "0x1002\n", "0x120000\n", "driver", "/drivers/amdgpu"),
        ] {
            let dir = root.path().join("sys/bus/pci/devices").join(name);
            std::fs::create_dir_all(&dir).unwrap();
            std::fs::write(dir.join("vendor"), vendor).unwrap();
            std::fs::write(dir.join("class"), class).unwrap();
            std::os::unix::fs::symlink(to, dir.join(link)).unwrap();
        }
        let found = [GpuMaker::Nvidia, GpuMaker::Amd].map(|maker| count(root.path(), maker, 0));
        assert_eq!(found.map(|it| (it.on_bus, it.passed)), [(2, 1), (1, 0)]);
    }
}
