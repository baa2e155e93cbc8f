//! Finds out whether a process that has outlived the program still writes an output. The shim passes the answer to
//! the agent in a file, because the layout of exit records is frozen.

use crate::artifacts::places::SharedDirectory;
use crate::artifacts::plain;
use muster_agent::StartOrder;
use muster_blobs::WatchedOutputs;
use muster_host::processes::{field, status};
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::jobs::flaw::listed;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

/// The variable with the paths of the outputs, one on each line. Released formats have no field for them.
pub(crate) const VARIABLE: &str = "MUSTER_OUTPUT_PATHS";
/// With longer paths, all files are watched. Linux limits a variable to 128 KiB.
const VARIABLE_MAX: usize = 32 << 10;
/// How long processes are watched at most, and the time between two looks.
pub(crate) const WATCH: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(100);
/// The file, in the directory of an attempt.
pub(crate) const FILE: &str = "left-running";
/// Programs that only serve or watch the work, so their end loses nothing. The kernel keeps 15 bytes of a name.
const HELPERS: &str = "ssh-agent gpg-agent dirmngr keyboxd dbus-daemon dbus-launch git-credential- sccache Xvfb \
    nvidia-smi tensorboard torch_shm_manag orted prted \
    gcs_server raylet ray::IDLE ray::DashboardA ray::RuntimeEnv wandb-core";
/// Programs that open no further file. Without others, they finish what they have read, or do nothing.
const PASSIVE: [&str; 3] = ["sleep", "tail", "tee"];
/// Parts of the command lines of helpers in Python.
const PYTHON_HELPERS: [&str; 9] = [
    "multiprocessing.resource_tracker",
    "multiprocessing.forkserver",
    "loky.backend",
    "compile_worker",
    "/ray/_private/",
    "/ray/autoscaler/",
    "/ray/dashboard/",
    "ray.util.client.server",
    "ray-dashboard-",
];

/// [`VARIABLE`] for a rank with the output directory `out`. It is empty for a task without outputs, whose
/// jobs in the background get the same time to finish. `None` if its processes are not watched.
pub(crate) fn variable(order: &StartOrder, out: &Path) -> Option<(String, String)> {
    // The files in a shared directory can be those of other indices or ranks.
    let is_only_in_out = SharedDirectory::of(&order.launch, order.rank).is_some_and(|it| !it.has_outputs);
    let top = if is_only_in_out { out } else { Path::new("") };
    let paths =
        order.launch.own_outputs(order.rank).map(|(_, path)| top.join(plain(path)).display().to_string());
    // A replica that has ended must stop serving, and Slurm ends what a script has left at once.
    let launch = &order.launch;
    let is_always_watched = launch.process.is_strict && launch.listening.is_none() && launch.batch.is_none();
    let paths =
        paths.reduce(|all, next| all + "\n" + &next).or_else(|| is_always_watched.then(String::new))?;
    Some((VARIABLE.to_owned(), if paths.len() > VARIABLE_MAX { CHANGED_FILES.to_owned() } else { paths }))
}

/// The processes that a program has left, at one moment.
#[derive(Debug, Default)]
struct LeftProcesses {
    helpers: Vec<i32>,
    others: Vec<i32>,
    /// The names of the others. Arguments can have secrets, so they are not included.
    names: BTreeSet<String>,
    /// A listed process has ended. It may have started one that is not listed yet.
    is_outdated: bool,
}

impl LeftProcesses {
    fn of(pids: &[i32]) -> Self {
        let mut all = Self::default();
        for pid in pids {
            let status = status(*pid);
            // A process that is exiting has no command line.
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line);
            let Some(name) = field(&status, "Name:").filter(|_| !line.is_empty()) else {
                all.is_outdated |= !field(&status, "State:").is_some_and(|state| state.starts_with('Z'));
                continue;
            };
            if HELPERS.split_whitespace().any(|helper| helper == name)
                || PYTHON_HELPERS.iter().any(|helper| line.contains(helper))
            {
                all.helpers.push(*pid);
            } else {
                all.others.push(*pid);
                all.names.insert(name.to_owned());
            }
        }
        all
    }

    /// Whether one of them can begin to write.
    fn is_active(&self) -> bool {
        self.names.iter().any(|name| !PASSIVE.contains(&name.as_str()))
    }
}

/// Whether these processes need no watch.
pub(crate) fn are_helpers(pids: &[i32]) -> bool {
    let left = LeftProcesses::of(pids);
    left.others.is_empty() && !left.is_outdated
}

/// Device and inode of the files that these processes have open for writing.
fn open_for_writing(pids: &[i32]) -> BTreeSet<(u64, u64)> {
    let links =
        pids.iter().filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten().flatten();
    // The permissions of the link are those of the descriptor.
    let written = links.filter(|link| link.metadata().is_ok_and(|link| link.mode() & 0o200 != 0));
    written.filter_map(|link| link.path().metadata().ok()).map(|file| (file.dev(), file.ino())).collect()
}

/// Watches the processes that `pids` lists, until one has an output open or writes one, none of them can do that any
/// more, or the `limit` has passed. In the first case, returns their names and that of the output. Blocks.
pub(crate) fn find_writer(
    outputs: &WatchedOutputs,
    limit: Duration,
    mut pids: impl FnMut() -> Vec<i32>,
) -> Option<String> {
    let begun = Instant::now();
    let mut earlier = LeftProcesses::of(&pids());
    let mut before = outputs.files();
    let mut of_helpers = BTreeSet::new();
    loop {
        let left = LeftProcesses::of(&pids());
        let is_last = begun.elapsed() >= limit;
        let open = open_for_writing(&left.others);
        of_helpers.extend(open_for_writing(&left.helpers));
        let files = outputs.files();
        let watched = || files.iter().filter(|(_, file)| !of_helpers.contains(&file.id));
        let held = watched().find(|(_, file)| open.contains(&file.id));
        let changed = watched().find(|(path, file)| before.get(*path) != Some(*file));
        // A passive process gets the time to end by itself, as `tee` does after the program.
        let written = match (earlier.is_active() || left.is_active(), is_last) {
            (true, _) => held.or(changed),
            (false, true) => held,
            (false, false) => None,
        };
        if let Some((_, file)) = written {
            let names = listed(earlier.names.union(&left.names).cloned());
            return Some(format!(
                "{names}; it was still writing {}",
                listed([file.name.clone()].into_iter())
            ));
        }
        if is_last || !(left.is_active() || left.is_outdated || held.is_some()) {
            return None;
        }
        if !left.is_outdated || left.is_active() {
            earlier = left;
        }
        before = files;
        std::thread::sleep(LOOK);
    }
}

/// Writes the answer of [`find_writer`] beside the log `stderr` of their attempt.
pub(super) fn write(stderr: &str, programs: &str) -> io::Result<()> {
    File::create_new(Path::new(stderr).with_file_name(FILE))?.write_all(programs.as_bytes())
}

/// That answer in the directory of an attempt. The task can replace the file.
pub(crate) fn read(root: &Path) -> Option<String> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(root.join(FILE)).ok()?;
    io::read_to_string(file.take(1 << 10)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufRead;
    use std::process::{Command, Stdio};

    #[test]
    fn background_process_is_a_flaw_only_if_it_holds_or_writes_an_output() {
        for (output, script, expected) in [
            ("rows", "exec 3>>rows; echo; read line", Some("sh; it was still writing rows")),
            ("rows", "echo; while :; do echo 2 >>rows; done", Some("sh; it was still writing rows")),
            (".", "echo; while :; do echo 2 >>rows; done", Some("sh; it was still writing rows")),
            ("rows", "exec 3<rows 4>other; echo; read line", None),
            (".", "exec 3>server.log; echo; read line", None),
        ] {
            let top = tempfile::tempdir().unwrap();
            let start = top.path().to_owned();
            std::fs::write(start.join("rows"), "1").unwrap();
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).current_dir(&start).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = shell.spawn().unwrap();
            io::BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
            let pid = i32::try_from(child.id()).unwrap();
            let outputs = WatchedOutputs {
                root: start.clone(),
                out: start.join("out"),
                start,
                paths: vec![output.into()],
            };
            let found = find_writer(&outputs, if expected.is_some() { WATCH } else { LOOK }, || vec![pid]);
            child.kill().unwrap();
            child.wait().unwrap();
            assert_eq!(found.as_deref(), expected, "{script}");
        }
    }

    #[test]
    fn background_process_of_a_task_without_outputs_gets_the_time_to_finish() {
        let top = tempfile::tempdir().unwrap();
        let start = top.path().to_owned();
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; sleep 0.3; echo >rows"]).current_dir(&start).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        io::BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let outputs =
            WatchedOutputs { root: start.clone(), out: start.join("out"), start, paths: Vec::new() };
        let found = find_writer(&outputs, WATCH, || vec![pid]);
        let has_finished = top.path().join("rows").exists();
        child.wait().unwrap();
        assert_eq!((found, has_finished), (None, true));
    }
}
