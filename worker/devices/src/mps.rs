//! GPU shares with NVIDIA's Multi-Process Service (MPS), which limits the compute and memory of
//! each task. Without MPS, shares are only accounting: the scheduler adds them up, but nothing
//! enforces them.

use std::path::{Path, PathBuf};

/// Default directory of the control daemon's pipes.
const DEFAULT_PIPES: &str = "/tmp/nvidia-mps";
/// The variable that overrides this directory.
const PIPES: &str = "CUDA_MPS_PIPE_DIRECTORY";
/// `nvidia-cuda-mps-server`, as the kernel shortens the names of processes.
pub(crate) const SERVER: &str = "nvidia-cuda-mps";

/// The directory of a running control daemon. `None` if there is none. The daemon listens on a pipe
/// called `control`.
#[must_use]
pub fn find() -> Option<PathBuf> {
    let dir = std::env::var_os(PIPES).map_or_else(|| DEFAULT_PIPES.into(), PathBuf::from);
    is_served(&dir).then_some(dir)
}

fn is_served(dir: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    // A dead daemon may have left its pipe. In this case, the task fails to connect.
    let kind = std::fs::symlink_metadata(dir.join("control")).map(|m| m.file_type());
    kind.is_ok_and(|kind| kind.is_fifo() || kind.is_socket())
}

/// Whether a process is a server of MPS. The driver starts it for the first client, as this user,
/// and it stays when the client ends. `proc`: the directory of processes.
#[must_use]
pub fn is_server(proc: &Path, pid: u32) -> bool {
    let name = std::fs::read_to_string(proc.join(pid.to_string()).join("comm")).unwrap_or_default();
    name.trim_end() == SERVER
}

/// The variables that limit a task to its share of its only device. `milli`: thousandths of the
/// compute capacity; `memory`: bytes.
#[must_use]
pub fn limits(pipes: &Path, milli: u16, memory: u64) -> Vec<(String, String)> {
    // MPS accepts whole percents, and at least 1.
    let percent = (milli / 10).clamp(1, 100);
    let mut limits = vec![
        (PIPES.to_owned(), pipes.display().to_string()),
        ("CUDA_MPS_ACTIVE_THREAD_PERCENTAGE".to_owned(), percent.to_string()),
    ];
    if memory > 0 {
        // The task sees one device, with number 0. The limit is in whole megabytes, rounded up so
        // that the requested memory fits.
        limits.push((
            "CUDA_MPS_PINNED_DEVICE_MEM_LIMIT".to_owned(),
            format!("0={}M", memory.div_ceil(1 << 20)),
        ));
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mps_limits_are_whole_percents_and_megabytes() {
        let shown = |milli, memory| {
            let all = limits(Path::new("/p"), milli, memory);
            all.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>()
        };
        let expected = [
            "CUDA_MPS_PIPE_DIRECTORY=/p",
            "CUDA_MPS_ACTIVE_THREAD_PERCENTAGE=25",
            "CUDA_MPS_PINNED_DEVICE_MEM_LIMIT=0=20480M",
        ];
        assert_eq!(shown(250, 20 << 30), expected);
        assert_eq!(shown(5, 0)[1..], ["CUDA_MPS_ACTIVE_THREAD_PERCENTAGE=1".to_owned()]);
    }

    #[test]
    fn mps_server_is_detected_by_its_name() {
        let proc = tempfile::tempdir().unwrap();
        for (pid, name) in [("7", "nvidia-cuda-mps\n"), ("8", "python3\n")] {
            std::fs::create_dir(proc.path().join(pid)).unwrap();
            std::fs::write(proc.path().join(pid).join("comm"), name).unwrap();
        }
        assert_eq!([7, 8, 9].map(|pid| is_server(proc.path(), pid)), [true, false, false]);
    }

    #[test]
    fn mps_daemon_is_detected_by_its_pipe() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_served(dir.path()));
        std::fs::write(dir.path().join("control"), "").unwrap();
        assert!(!is_served(dir.path()));
        std::fs::remove_file(dir.path().join("control")).unwrap();
        nix::unistd::mkfifo(&dir.path().join("control"), nix::sys::stat::Mode::S_IRUSR).unwrap();
        assert!(is_served(dir.path()));
    }
}
