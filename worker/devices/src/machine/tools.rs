//! The versions of the installed tools that test GPUs or give them to containers.

use super::privacy;
use rustix::fs::MemfdFlags;
use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const WITH_VERSION: [&str; 9] = [
    "apptainer",
    "dcgmi",
    "docker",
    "ib_write_bw",
    "nv-fabricmanager",
    "nvidia-container-cli",
    "nvidia-ctk",
    "nvidia-smi",
    "podman",
];
/// It has no option for its version, and is not started, because it would use the GPUs.
const WITHOUT_VERSION: &str = "all_reduce_perf";
const OUTPUT_MAX: u64 = 4096;
const PAUSE: Duration = Duration::from_millis(20);

/// Only the numbers are kept, because the rest of an output can have names and paths.
pub fn versions(patience: Duration) -> BTreeMap<String, String> {
    let end = Instant::now() + patience;
    let started = WITH_VERSION.map(|name| is_installed(name).then(|| (name, start(name))));
    let mut all = BTreeMap::new();
    for (name, started) in started.into_iter().flatten() {
        let version = started.and_then(|(child, output)| finish(child, output, end));
        all.insert(name.to_owned(), version.unwrap_or_else(|error| format!("unknown: {}", error.kind())));
    }
    all.extend(is_installed(WITHOUT_VERSION).then(|| (WITHOUT_VERSION.to_owned(), "installed".to_owned())));
    all
}

fn is_installed(name: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(name).is_file())
}

/// The output goes to a file, because a child of the tool could keep a pipe open.
fn start(name: &str) -> std::io::Result<(Child, std::fs::File)> {
    let output = std::fs::File::from(rustix::fs::memfd_create("version", MemfdFlags::CLOEXEC)?);
    let mut command = Command::new(name);
    command.arg("--version").stdin(Stdio::null()).stdout(output.try_clone()?).stderr(Stdio::null());
    Ok((command.spawn()?, output))
}

fn finish(mut child: Child, mut output: std::fs::File, end: Instant) -> std::io::Result<String> {
    while child.try_wait()?.is_none() {
        if Instant::now() > end {
            // A process that hangs in the driver does not end, so it is not awaited.
            child.kill()?;
            return Err(std::io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(PAUSE);
    }
    let mut bytes = Vec::new();
    output.rewind()?;
    output.take(OUTPUT_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(Some(privacy::version(&text)).filter(|version| !version.is_empty()).unwrap_or("unknown").to_owned())
}
