//! The GPUs of a container. The Container Device Interface (CDI) describes them completely, if the operator
//! has created its files with `nvidia-ctk cdi generate`. Otherwise, the container gets the device files and
//! the libraries of the driver.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::engine::Engine;
use muster_devices::Device;
use muster_model::jobs::container::Runtime;
use serde_json::Value;

/// Directories of CDI files.
const CDI: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
const KIND: &str = "nvidia.com/gpu";
/// Where a container has the libraries of the driver.
const PLACE: &str = "/muster-gpu";
/// Beginnings of their names.
const LIBRARIES: [&str; 4] = ["libcuda.so", "libnvidia-", "libnvcuvid.so", "libcudadebugger.so"];
const TOOL: &str = "/usr/bin/nvidia-smi";

/// What a container gets for its GPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gpus {
    /// The names of CDI devices, or device files.
    pub devices: Vec<String>,
    /// Files of the machine, and their places in the container.
    pub files: Vec<(PathBuf, String)>,
    /// Directories for `LD_LIBRARY_PATH`.
    pub libraries: Vec<String>,
}

impl Gpus {
    /// For an attempt with the devices `granted`, which can open the device files `nodes`.
    #[must_use]
    pub fn of(engine: &Engine, granted: &[&Device], nodes: &[PathBuf]) -> Self {
        let real: Vec<&Device> = granted.iter().copied().filter(|device| !device.simulated).collect();
        if real.is_empty() {
            return Self::default();
        }
        let described = if engine.has_cdi { cdi(&real, &names(CDI.map(Path::new))) } else { None };
        if let Some(devices) = described {
            return Self { devices, ..Self::default() };
        }
        let devices = nodes.iter().map(|node| node.display().to_string()).collect();
        if engine.runtime == Runtime::Apptainer {
            // Its option `--nv` finds the libraries.
            return Self { devices, ..Self::default() };
        }
        let cache = Command::new("ldconfig").arg("-p").output();
        let cache = cache.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let found = libraries(&cache.unwrap_or_default()).into_iter();
        let mut files: Vec<(PathBuf, String)> =
            found.map(|(name, path)| (path, format!("{PLACE}/{name}"))).collect();
        if Path::new(TOOL).is_file() {
            files.push((TOOL.into(), TOOL.to_owned()));
        }
        Self { devices, files, libraries: vec![PLACE.to_owned()] }
    }
}

/// The names of these devices in CDI. `None` if one is not described by its UUID. The number of a GPU can
/// change with each start of the machine.
fn cdi(devices: &[&Device], names: &BTreeSet<String>) -> Option<Vec<String>> {
    let name = |device: &&Device| names.get(&device.uuid).map(|name| format!("{KIND}={name}"));
    devices.iter().map(name).collect()
}

/// The names of all devices that the CDI files in these directories describe.
fn names<'a>(dirs: impl IntoIterator<Item = &'a Path>) -> BTreeSet<String> {
    let entries = dirs.into_iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten().flatten();
    let texts = entries.filter_map(|entry| std::fs::read_to_string(entry.path()).ok());
    texts.filter(|text| text.contains(KIND)).flat_map(|text| described(&text)).collect()
}

/// The device names in a CDI file, which is JSON or YAML. In YAML, only devices have a `name`.
fn described(text: &str) -> Vec<String> {
    if let Ok(file) = serde_json::from_str::<Value>(text) {
        let devices = file["devices"].as_array().into_iter().flatten();
        return devices.filter_map(|device| device["name"].as_str()).map(str::to_owned).collect();
    }
    let name = |line: &str| {
        let value = line.trim().trim_start_matches("- ").strip_prefix("name:")?;
        Some(value.trim().trim_matches(['"', '\'']).to_owned())
    };
    text.lines().filter_map(name).collect()
}

/// The libraries of the driver in the output of `ldconfig -p`, by name.
fn libraries(cache: &str) -> Vec<(String, PathBuf)> {
    let is_own = |line: &str| line.contains("x86-64") || line.contains("AArch64");
    let library = |line: &str| {
        let (name, path) = line.trim().split_once(" => ")?;
        let name = name.split(' ').next()?;
        let is_driver = LIBRARIES.iter().any(|beginning| name.starts_with(beginning));
        (is_driver && is_own(line)).then(|| (name.to_owned(), PathBuf::from(path)))
    };
    let mut found: Vec<(String, PathBuf)> = cache.lines().filter_map(library).collect();
    found.sort();
    found.dedup_by(|a, b| a.0 == b.0);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpus_of_a_container_are_named_as_in_its_cdi_file() {
        let top = tempfile::tempdir().unwrap();
        let yaml = [
            "kind: nvidia.com/gpu",
            "devices:",
            "- containerEdits:",
            "    deviceNodes:",
            "    - path: /dev/nvidia0",
            "  name: \"0\"",
            "- name: GPU-b",
        ];
        std::fs::write(top.path().join("nvidia.yaml"), yaml.join("\n")).unwrap();
        let json = "{\"kind\": \"nvidia.com/gpu\", \"devices\": [{\"name\": \"MIG-c\"}]}";
        std::fs::write(top.path().join("mig.json"), json).unwrap();
        std::fs::write(top.path().join("other.yaml"), "kind: vendor.com/net\ndevices:\n- name: eth\n")
            .unwrap();
        let names = names([top.path(), Path::new("/no/such")]);
        assert_eq!(names.iter().map(String::as_str).collect::<Vec<_>>(), ["0", "GPU-b", "MIG-c"]);
        let device = |uuid: &str| Device { uuid: uuid.into(), minor: Some(0), ..Device::default() };
        let expected = ["nvidia.com/gpu=GPU-b", "nvidia.com/gpu=MIG-c"];
        assert_eq!(cdi(&[&device("GPU-b"), &device("MIG-c")], &names).unwrap(), expected);
        assert_eq!(cdi(&[&device("GPU-a"), &device("GPU-b")], &names), None);
    }

    #[test]
    fn driver_libraries_are_found_in_the_cache_of_the_loader() {
        let cache = "\tlibnvidia-ml.so.1 (libc6,x86-64) => /lib/x86_64-linux-gnu/libnvidia-ml.so.1\n\
                     \tlibcuda.so.1 (libc6) => /lib/i386-linux-gnu/libcuda.so.1\n\
                     \tlibcuda.so.1 (libc6,x86-64) => /lib/x86_64-linux-gnu/libcuda.so.1\n\
                     \tlibcurl.so.4 (libc6,x86-64) => /lib/x86_64-linux-gnu/libcurl.so.4\n";
        let found: Vec<String> = libraries(cache).into_iter().map(|(name, _)| name).collect();
        assert_eq!(found, ["libcuda.so.1", "libnvidia-ml.so.1"]);
    }

    #[test]
    fn simulated_gpus_need_nothing_in_a_container() {
        let engine = Engine::new(Runtime::Podman, "/bin/false".into());
        let device = Device { simulated: true, ..Device::default() };
        assert_eq!(Gpus::of(&engine, &[&device], &["/dev/x".into()]), Gpus::default());
    }
}
