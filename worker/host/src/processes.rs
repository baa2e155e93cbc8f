//! Reads single processes in `/proc`. Out of scope: the processes of an attempt ([`crate::attempt_processes`]).

use procfs_core::FromRead;
use procfs_core::process::Stat;

/// The names of the first process in a container, and in a sandbox.
pub const CONTAINER_INIT: &str = "muster-init";
pub(crate) const SANDBOX_INIT: &str = "muster-sandbox";
/// The programs around a container.
const ENGINES: [&str; 10] = [
    CONTAINER_INIT,
    "podman",
    "conmon",
    "runc",
    "crun",
    "docker",
    "apptainer",
    "starter",
    "starter-suid",
    "squashfuse_ll",
];

/// Whether a process with this name only serves a container.
#[must_use]
pub fn is_engine_name(name: &str) -> bool {
    ENGINES.contains(&name)
}

/// The processes with this variable in their environment. It finds the commands of the site, which have no shim and
/// no cgroup. A program that sets its title overwrites its environment, so this is not for tasks. Blocks.
#[must_use]
pub fn with_variable(variable: &str) -> Vec<i32> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    ids.filter(|pid| has_variable(*pid, variable)).collect()
}

/// The process that started this one. 0 if it has ended.
#[must_use]
pub fn parent(pid: i32) -> i32 {
    field(&status(pid), "PPid:").and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The fields of `/proc/PID/stat`. `None` if the process does not exist, or is hidden.
#[must_use]
pub fn stat(pid: u32) -> Option<Stat> {
    Stat::from_read(std::fs::read(format!("/proc/{pid}/stat")).ok()?.as_slice()).ok()
}

fn has_variable(pid: i32, variable: &str) -> bool {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|one| one == variable.as_bytes())
}

/// `/proc/PID/status`. Empty if the process does not exist. The name in it can have any bytes.
pub fn status(pid: i32) -> String {
    let bytes = std::fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

pub fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}
