//! Statistics of the kernel for processes: CPU time, including waited-for children, resident
//! memory, bytes written.

use anyhow::{Context, Result, anyhow};
use procfs_core::FromRead;
use procfs_core::process::Stat;
use std::fs;
use std::io;

/// CPU time of a process and of the children that it waited for, ms. `None` if the process does not
/// exist.
///
/// # Errors
/// The file does not have the format of proc(5).
pub fn cpu_ms(pid: u32) -> Result<Option<f64>> {
    let bytes = match fs::read(format!("/proc/{pid}/stat")) {
        Ok(bytes) => bytes,
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound)
                || error.raw_os_error() == Some(libc::ESRCH) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    let stat =
        Stat::from_read(bytes.as_slice()).with_context(|| format!("/proc/{pid}/stat is not readable"))?;
    let ticks = (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime);
    // SAFETY: sysconf only reads.
    let per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    Ok(Some(ticks as f64 * 1000.0 / per_second as f64))
}

/// Resident memory of a process, bytes.
///
/// # Errors
/// The process does not exist.
pub fn rss(pid: u32) -> Result<u64> {
    let kib = field(pid, "status", "VmRSS:")?;
    Ok(kib * 1024)
}

/// Bytes that the process wrote to files, even if the kernel merged some writes later.
///
/// # Errors
/// The process does not exist.
pub fn written(pid: u32) -> Result<u64> {
    field(pid, "io", "write_bytes:")
}

fn field(pid: u32, file: &str, name: &str) -> Result<u64> {
    let path = format!("/proc/{pid}/{file}");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
        .ok_or_else(|| anyhow!("{path} has no {name}"))
}

/// Processes whose environment contains exactly `NAME=value`.
#[must_use]
pub fn marked(mark: &str) -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|pid: &u32| {
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_process_has_memory_and_cpu_time() {
        let pid = std::process::id();
        assert!(rss(pid).is_ok_and(|bytes| bytes > 0));
        assert!(cpu_ms(pid).is_ok_and(|ms| ms.is_some()));
        assert!(written(pid).is_ok());
    }
}
