//! What this machine knows: the report of `muster doctor`, the system, the GPU driver, the configuration and
//! the logs of its daemons.

use super::Bundle;
use crate::commands::doctor::INSTALLED;
use muster_client::global::Global;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// Time limit for each program, because a broken driver can hang.
const WITHIN: Duration = Duration::from_secs(20);
/// Time limit for `muster doctor`, which waits for drivers, disks, the store and members.
const DOCTOR_WITHIN: Duration = Duration::from_secs(90);
/// The end of a log that is included, in bytes.
const LOG_BYTES: u64 = 5 << 20;
const UNITS: [&str; 4] = [
    "muster-coordinator.service",
    "muster-worker.service",
    "muster-gateway.service",
    "muster-backup.service",
];

/// Files that describe the system.
const SYSTEM: [&str; 8] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/cmdline",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/self/mountinfo",
    "/proc/self/limits",
];

/// Programs that describe the system, if they are installed.
const PROGRAMS: [(&str, &[&str]); 5] = [
    ("df", &["-hT"]),
    ("lscpu", &[]),
    ("nvidia-smi", &["-q"]),
    ("timedatectl", &["--no-pager"]),
    ("systemctl", &["--no-pager", "status", UNITS[0], UNITS[1], UNITS[2], UNITS[3]]),
];

/// Adds the report of `muster doctor`. It has a process of its own, because a disk or a driver can block it
/// for ever.
pub async fn add_doctor(bundle: &mut Bundle, global: &Global, configs: &[PathBuf]) {
    let mut doctor = Command::new("/proc/self/exe");
    doctor.arg("doctor");
    for file in configs {
        doctor.arg("--config").arg(file);
    }
    if let Some(context) = &global.context {
        doctor.arg("--context").arg(context);
    }
    if !global.address.is_empty() {
        doctor.arg("--address").arg(global.address.join(","));
    }
    add_run(bundle, "host/doctor.txt", "muster doctor", doctor, DOCTOR_WITHIN).await;
}

/// Adds the description of the system.
pub async fn add_system(bundle: &mut Bundle) {
    for file in SYSTEM {
        add_end(bundle, &format!("host{file}"), Path::new(file));
    }
    for (program, args) in PROGRAMS {
        add_output(bundle, &format!("host/{program}.txt"), program, args).await;
    }
}

/// Adds these configuration files, or those of the packages.
pub fn add_configs(bundle: &mut Bundle, named: &[PathBuf]) {
    // A file that this user cannot read is listed as missing.
    let installed = INSTALLED.iter().map(PathBuf::from).filter(|file| file.try_exists().unwrap_or(true));
    let files: Vec<PathBuf> = if named.is_empty() { installed.collect() } else { named.to_vec() };
    for file in files {
        add_end(bundle, &format!("config/{}", flat(&file)), &file);
    }
}

/// Adds the ends of these logs, or what the journal has of the daemons.
pub async fn add_logs(bundle: &mut Bundle, named: &[PathBuf]) {
    for file in named {
        add_end(bundle, &format!("logs/{}", flat(file)), file);
    }
    if named.is_empty() {
        for unit in UNITS {
            let args = ["--no-pager", "--output=short-iso", "--lines=20000", "--unit", unit];
            add_output(bundle, &format!("logs/{unit}.txt"), "journalctl", &args).await;
        }
    }
}

/// The path as one name, so that files of different directories do not collide.
fn flat(file: &Path) -> String {
    file.display().to_string().trim_start_matches(['/', '.']).replace('/', "-")
}

fn add_end(bundle: &mut Bundle, name: &str, file: &Path) {
    match end_of(file) {
        Ok(text) => bundle.add(name, &text),
        Err(error) => bundle.lacks(name, &format!("cannot read {}: {error}", file.display())),
    }
}

/// The last part of a file, from the beginning of a line.
fn end_of(file: &Path) -> std::io::Result<String> {
    let mut open = std::fs::File::open(file)?;
    let length = open.metadata()?.len();
    let is_cut = length > LOG_BYTES;
    if is_cut {
        open.seek(SeekFrom::Start(length - LOG_BYTES))?;
    }
    let mut bytes = Vec::new();
    // Files in /proc have no length, and a log grows.
    open.take(LOG_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let from = if is_cut { text.find('\n').map_or(0, |at| at + 1) } else { 0 };
    Ok(text[from..].to_owned())
}

async fn add_output(bundle: &mut Bundle, name: &str, program: &str, args: &[&str]) {
    let mut command = Command::new(program);
    command.args(args);
    add_run(bundle, name, program, command, WITHIN).await;
}

/// Adds what a program prints, even if it fails.
async fn add_run(bundle: &mut Bundle, name: &str, program: &str, mut command: Command, within: Duration) {
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    match timeout(within, running).await {
        Ok(Ok(output)) => {
            let text = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
            bundle.add(name, &text.concat());
        }
        Ok(Err(error)) => bundle.lacks(name, &format!("cannot run {program}: {error}")),
        Err(_) => bundle.lacks(name, &format!("{program} did not end within {} s", within.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn support_bundle_has_the_end_of_a_long_log() {
        let file = std::env::temp_dir().join(format!("muster-support-log-{}", std::process::id()));
        let line = format!("{}\n", "x".repeat(1_023));
        std::fs::write(&file, line.repeat((LOG_BYTES >> 10) as usize) + "last\n").unwrap();
        let end = end_of(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        assert!(end.len() < LOG_BYTES as usize && end.starts_with("xx") && end.ends_with("\nlast\n"));
        assert_eq!(flat(Path::new("/var/log/a.log")), "var-log-a.log");
    }
}
