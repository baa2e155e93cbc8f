//! Switches the flight recorder of `PyTorch` on, and asks processes for its dump. Only NCCL has the pipe
//! for such a request.

use super::dump::Held;
use muster_model::training::collectives::Trace;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The name of a setting since `PyTorch` 2.8, and the earlier one.
const SIZE: [&str; 2] = ["TORCH_FR_BUFFER_SIZE", "TORCH_NCCL_TRACE_BUFFER_SIZE"];
const FILE: [&str; 2] = ["TORCH_FR_DUMP_TEMP_FILE", "TORCH_NCCL_DEBUG_INFO_TEMP_FILE"];
const PIPE: &str = "TORCH_NCCL_DEBUG_INFO_PIPE_FILE";
/// Without it, older versions read their pipe only every 8 to 10 minutes.
const POLLS: &str = "TORCH_NCCL_DUMP_ON_TIMEOUT";
/// `PyTorch` reads its pipe once a second.
const WITHIN: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(250);
const ENVIRONMENT_MAX: u64 = 1 << 20;
const DESCRIPTORS_MAX: usize = 4_096;

/// Adds the settings that neither the task nor the worker has. `prefix`: the start of the paths of dumps and
/// pipes.
pub fn switch_on(task: &mut Vec<(String, String)>, host: &[(String, String)], prefix: Option<&Path>) {
    let mut add = |names: &[&str], value: String| {
        let stated = |name: &str| task.iter().chain(host).find(|it| it.0 == name).map(|it| it.1.clone());
        let missing: Vec<&str> = names.iter().copied().filter(|name| stated(name).is_none()).collect();
        // A stated value holds for all versions.
        let value = names.iter().find_map(|name| stated(name)).unwrap_or(value);
        task.extend(missing.into_iter().map(|name| (name.to_owned(), value.clone())));
    };
    add(&SIZE, "2000".to_owned());
    if let Some(prefix) = prefix {
        add(&FILE, prefix.display().to_string());
        add(&[PIPE], prefix.display().to_string());
        add(&[POLLS], "1".to_owned());
    }
}

/// A process that was asked for its dump.
struct Asked {
    rank: u32,
    owner: u32,
    file: PathBuf,
    before: Option<SystemTime>,
}

impl Asked {
    fn new(pid: u32) -> Option<Self> {
        let (top, mut bytes) = (PathBuf::from(format!("/proc/{pid}")), Vec::new());
        File::open(top.join("environ")).ok()?.take(ENVIRONMENT_MAX).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let variable =
            |name: &str| text.split('\0').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let (stem, prefix) = (variable(PIPE)?.rsplit('/').next()?, variable(FILE[0]).or(variable(FILE[1]))?);
        let mut descriptors = std::fs::read_dir(top.join("fd")).ok()?.flatten().take(DESCRIPTORS_MAX);
        let (rank, pipe) = descriptors.find_map(|descriptor| {
            let target = std::fs::read_link(descriptor.path()).ok()?;
            let rank = target.file_name()?.to_str()?.strip_prefix(stem)?.strip_suffix(".pipe")?;
            Some((rank.parse::<u32>().ok()?, Held::new(&descriptor.path(), 0).ok()?))
        })?;
        // The task chooses both paths, so the worker only touches what the task owns.
        let owner = std::fs::metadata(&top).ok()?.uid();
        if !pipe.about.file_type().is_fifo() || pipe.about.uid() != owner {
            return None;
        }
        let file =
            top.join(format!("{}/{prefix}{rank}", if prefix.starts_with('/') { "root" } else { "cwd" }));
        let before = std::fs::symlink_metadata(&file).and_then(|about| about.modified()).ok();
        File::options()
            .write(true)
            .custom_flags(libc::O_NONBLOCK)
            .open(pipe.path())
            .ok()?
            .write_all(b"1")
            .ok()?;
        Some(Self { rank, owner, file, before })
    }

    fn answer(&self) -> Option<Trace> {
        let held = Held::new(&self.file, libc::O_NOFOLLOW).ok();
        let held =
            held.filter(|held| held.about.uid() == self.owner && held.about.modified().ok() != self.before)?;
        Some(held.dump(self.rank).ok()?.trace)
    }
}

/// A new dump of each process, or `None` if it writes none in time. Blocks.
pub(super) fn dumps(pids: &[u32]) -> BTreeMap<u32, Option<Trace>> {
    let mut asked: Vec<(u32, Asked)> =
        pids.iter().filter_map(|pid| Some((*pid, Asked::new(*pid)?))).collect();
    let mut dumps: BTreeMap<u32, Option<Trace>> = pids.iter().map(|pid| (*pid, None)).collect();
    let began = Instant::now();
    while !asked.is_empty() && began.elapsed() < WITHIN {
        std::thread::sleep(POLL);
        asked.retain(|(pid, asked)| {
            let Some(trace) = asked.answer() else { return true };
            dumps.insert(*pid, Some(trace));
            false
        });
    }
    dumps
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn recorder_keeps_the_settings_of_the_task_and_answers_through_its_pipe() {
        let dir = tempfile::tempdir().unwrap();
        let mut env = vec![(SIZE[1].to_owned(), "7".to_owned())];
        switch_on(&mut env, &[], Some(dir.path().join("fr-").as_path()));
        assert_eq!(
            env.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(),
            [SIZE[1], SIZE[0], FILE[0], FILE[1], PIPE, POLLS]
        );
        assert_eq!(env[1].1, "7");
        let script = r"mkfifo fr-5.pipe; exec 3<>fr-5.pipe; echo; timeout 9 head -c1 <&3
            printf '\200\004}\214\007entries]s.' > fr-5; read end";
        let mut command = Command::new("sh");
        command.args(["-c", script]).envs(env).current_dir(dir.path());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let found: Vec<Trace> = dumps(&[child.id()]).into_values().flatten().collect();
        child.wait().unwrap();
        assert_eq!(found, [Trace { process: 5, ..Trace::default() }]);
    }
}
