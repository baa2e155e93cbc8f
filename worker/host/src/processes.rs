//! Finds processes and their parents in `/proc`.

use crate::task_paths::ROOT_VARIABLE;

/// The processes with this variable in their environment. If its value is the worker's path of a directory
/// directly in that of an attempt, these are the processes of that attempt, which have another path for it. Blocks.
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

/// Whether [`with_variable`] finds this process. Blocks.
#[must_use]
pub fn has_variable(pid: i32, variable: &str) -> bool {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let root = variable.split_once('=').and_then(|(_, value)| value.rsplit_once('/'));
    let of_attempt = root.map(|(root, _)| format!("{ROOT_VARIABLE}={root}"));
    let is_meant =
        |one: &[u8]| one == variable.as_bytes() || Some(one) == of_attempt.as_deref().map(str::as_bytes);
    environment.split(|byte| *byte == 0).any(is_meant)
}

/// `/proc/PID/status`. Empty if the process does not exist. The name in it can have any bytes.
pub fn status(pid: i32) -> String {
    let bytes = std::fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

pub fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}
