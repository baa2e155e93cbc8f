//! Limits of a running daemon on open files and locked memory. Those of this shell say nothing
//! about a daemon that systemd starts.

use super::finding::Finding;
use muster_client::output::time::size;

const FILES: &str = "open files";
const MEMORY: &str = "locked memory";
/// Open files that a daemon with many connections needs.
const FILES_MIN: u64 = 65_536;

/// Checks the limits of a process. `has_rdma`: tasks may use network cards that need locked memory.
pub fn check(process: u32, has_rdma: bool) -> Vec<Finding> {
    match std::fs::read_to_string(format!("/proc/{process}/limits")) {
        Ok(limits) => judge(&limits, process, has_rdma),
        Err(error) => {
            vec![Finding::skipped(FILES, format!("cannot read the limits of process {process}: {error}"))]
        }
    }
}

/// Whether this machine has network cards for RDMA, such as InfiniBand.
pub fn has_rdma() -> bool {
    std::fs::read_dir("/sys/class/infiniband").is_ok_and(|mut cards| cards.next().is_some())
}

fn judge(limits: &str, process: u32, has_rdma: bool) -> Vec<Finding> {
    let unit = |setting: &str| format!("set {setting} in the systemd unit, and restart the daemon");
    let files = hard(limits, "Max open files");
    let files = if files < FILES_MIN {
        let result = format!("process {process} may open only {files} files");
        Finding::warning(FILES, result, unit("LimitNOFILE=1048576"))
    } else {
        Finding::ok(FILES, format!("process {process} may open enough files"))
    };
    let memory = hard(limits, "Max locked memory");
    let memory = match (has_rdma, memory) {
        (false, _) => return vec![files],
        (true, u64::MAX) => Finding::ok(MEMORY, "unlimited, as RDMA needs it"),
        (true, memory) => Finding::warning(
            MEMORY,
            format!("tasks may lock only {}, so RDMA fails (NCCL over InfiniBand)", size(memory)),
            unit("LimitMEMLOCK=infinity"),
        ),
    };
    vec![files, memory]
}

/// The hard limit with this name. `u64::MAX` for none.
fn hard(limits: &str, name: &str) -> u64 {
    // Max open files            1024                 1048576              files
    let words = limits.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    words.split_whitespace().nth(1).and_then(|limit| limit.parse().ok()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn limits_of_a_daemon_are_its_hard_ones() {
        let limits = |files: &str, memory: &str| {
            format!(
                "Limit                     Soft Limit           Hard Limit           Units\n\
                 Max open files            1024                 {files}              files\n\
                 Max locked memory         65536                {memory}             bytes\n"
            )
        };
        let states = |text: &str, has_rdma| {
            judge(text, 7, has_rdma).iter().map(|finding| finding.state).collect::<Vec<_>>()
        };
        assert_eq!(states(&limits("1048576", "65536"), false), [State::Ok]);
        assert_eq!(states(&limits("4096", "65536"), true), [State::Warning, State::Warning]);
        assert_eq!(states(&limits("unlimited", "unlimited"), true), [State::Ok, State::Ok]);
    }
}
