//! The GPUs of a container. The Container Device Interface (CDI) describes them completely, if the operator
//! has created its files with `nvidia-ctk cdi generate`. Otherwise, the container gets the device files and
//! the libraries of the driver.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cdi;
use super::engine::Engine;
use muster_devices::Device;
use muster_model::jobs::container::Runtime;

/// Beginnings of the device files that the CDI entry of a GPU lacks: IMEX channels and `GPUDirect` Storage.
const BESIDE_CDI: [&str; 2] = ["/dev/nvidia-caps-imex-channels/", "/dev/nvidia-fs"];
/// Where a container has the libraries of the driver.
const PLACE: &str = "/muster-gpu";
/// Beginnings of their names.
const LIBRARIES: [&str; 4] = ["libcuda.so", "libnvidia-", "libnvcuvid.so", "libcudadebugger.so"];
/// The libraries of WSL2, and the drivers of Windows, which they load from this path.
const WSL: [&str; 2] = ["/usr/lib/wsl/lib", "/usr/lib/wsl/drivers"];
const TOOL: &str = "/usr/bin/nvidia-smi";
/// The `PATH` of an ordinary user on Debian has no `sbin`.
const LDCONFIG: [&str; 3] = ["ldconfig", "/sbin/ldconfig", "/usr/sbin/ldconfig"];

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
    ///
    /// # Errors
    /// If the libraries of the driver are needed, and `ldconfig` cannot list them.
    pub fn of(engine: &Engine, granted: &[&Device], nodes: &[PathBuf]) -> io::Result<Self> {
        let real: Vec<&Device> =
            granted.iter().copied().filter(|it| !it.simulated && it.amd.is_none()).collect();
        if real.is_empty() {
            return Ok(Self::default());
        }
        if real.iter().any(|it| it.minor.is_none()) && Path::new(WSL[0]).is_dir() {
            return Ok(Self::of_wsl());
        }
        match engine.cdi.map_or(Ok(None), |newest| cdi::names(&cdi::DIRS.map(Path::new), newest, &real)) {
            Ok(Some(names)) => return Ok(Self::described(names, nodes)),
            Ok(None) => {}
            Err(reason) => tracing::warn!(
                reason,
                hint = "the service nvidia-cdi-refresh keeps the file current",
                "cannot use CDI; the container gets the device files and the libraries of the driver"
            ),
        }
        let devices = nodes.iter().map(|node| node.display().to_string()).collect();
        if engine.runtime == Runtime::Apptainer {
            // Its option `--nv` finds the libraries.
            return Ok(Self { devices, ..Self::default() });
        }
        let found = libraries(&loader_cache(&LDCONFIG)?);
        if !found.iter().any(|(name, _)| name.starts_with("libcuda.so")) {
            tracing::warn!(
                hint = "install the driver's CUDA library and run `ldconfig` as root",
                "`ldconfig -p` lists no libcuda, so the container starts without it"
            );
        }
        let mut files: Vec<(PathBuf, String)> =
            found.into_iter().map(|(name, path)| (path, format!("{PLACE}/{name}"))).collect();
        if Path::new(TOOL).is_file() {
            files.push((TOOL.into(), TOOL.to_owned()));
        }
        Ok(Self { devices, files, libraries: vec![PLACE.to_owned()] })
    }

    /// CDI does not name single GPUs there. `/dev/dxg` reaches the container with the other device files.
    fn of_wsl() -> Self {
        let mut files = WSL.map(|dir| (PathBuf::from(dir), dir.to_owned())).to_vec();
        files.push((Path::new(WSL[0]).join("nvidia-smi"), TOOL.to_owned()));
        files.retain(|(source, _)| source.exists());
        Self { devices: Vec::new(), files, libraries: vec![WSL[0].to_owned()] }
    }

    fn described(mut devices: Vec<String>, nodes: &[PathBuf]) -> Self {
        let nodes = nodes.iter().map(|node| node.display().to_string());
        devices.extend(nodes.filter(|node| BESIDE_CDI.iter().any(|start| node.starts_with(start))));
        Self { devices, ..Self::default() }
    }
}

/// The output of `ldconfig -p`, from the first of `programs` that works.
fn loader_cache(programs: &[&str]) -> io::Result<String> {
    let mut failures = Vec::new();
    for program in programs {
        match Command::new(program).arg("-p").output() {
            Ok(output) if output.status.success() => {
                return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
            }
            Ok(output) => failures.push(format!("{program}: {}", output.status)),
            Err(error) => failures.push(format!("{program}: {error}")),
        }
    }
    Err(io::Error::other(format!(
        "cannot list the libraries of the GPU driver ({}); hint: put `ldconfig` on the worker's PATH, or run \
         `nvidia-ctk cdi generate`",
        failures.join(", ")
    )))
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
    fn cdi_container_gets_the_imex_channel() {
        let nodes = ["/dev/nvidia0", "/dev/nvidia-caps-imex-channels/channel0", "/dev/nvidia-fs0"];
        let gpus = Gpus::described(vec!["nvidia.com/gpu=GPU-a".into()], &nodes.map(PathBuf::from));
        assert_eq!(gpus.devices, ["nvidia.com/gpu=GPU-a", nodes[1], nodes[2]]);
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
        assert_eq!(Gpus::of(&engine, &[&device], &["/dev/x".into()]).unwrap(), Gpus::default());
    }

    #[test]
    fn missing_ldconfig_is_an_error_and_no_empty_cache() {
        let error = loader_cache(&["/missing/ldconfig", "false"]).unwrap_err().to_string();
        assert!(error.contains("/missing/ldconfig: ") && error.contains("false: "), "{error}");
        assert!(loader_cache(&["/missing/ldconfig", "false", "true"]).unwrap().is_empty());
    }
}
