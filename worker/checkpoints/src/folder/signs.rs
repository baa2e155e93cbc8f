//! What shows that a program has gone on after a save: its metrics and its output. Everything here blocks.

use super::scan::ms_of;
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Files in the directory of an attempt.
const METRICS: &str = "metrics.jsonl";
const OUTPUT: [&str; 2] = ["stdout.log", "stderr.log"];
/// Only the last bytes of the metrics are read.
const TAIL: u64 = 16 << 10;

/// The last `step` in the metrics of the attempt in `root`.
pub fn reported_step(root: &Path) -> Option<u64> {
    // The task may have replaced the file with a link or a pipe.
    let file =
        File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(root.join(METRICS));
    let file = file.ok()?;
    let size = file.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
    let mut tail = vec![0; size.min(TAIL) as usize];
    file.read_exact_at(&mut tail, size.saturating_sub(TAIL)).ok()?;
    // Python writes `NaN`, which is not JSON.
    let text = String::from_utf8_lossy(&tail);
    text.rsplit("\"step\"").take(text.matches("\"step\"").count()).find_map(|rest| {
        let number = rest.trim_start().strip_prefix(':')?.trim_start();
        number[..number.find(|c: char| !c.is_ascii_digit())?].parse().ok()
    })
}

fn written_ms(file: &Path) -> i64 {
    let found = file.symlink_metadata().ok().filter(|found| found.len() > 0);
    found.and_then(|found| found.modified().ok()).map_or(0, ms_of)
}

/// When the attempt has last written metrics or output, ms since 1970. 0 if it never has.
pub fn alive_ms(root: &Path) -> i64 {
    OUTPUT.into_iter().chain([METRICS]).map(|name| written_ms(&root.join(name))).max().unwrap_or(0)
}

/// Notices new steps in the metrics. A program that hangs can still print, and repeat its step.
#[derive(Debug, Clone, Default)]
pub struct Steps {
    last: Option<u64>,
    /// When the last new step was written, ms since 1970.
    pub at_ms: i64,
}

impl Steps {
    pub fn look(&mut self, root: &Path) {
        let at_ms = written_ms(&root.join(METRICS));
        if at_ms > self.at_ms
            && let Some(step) = reported_step(root)
            && self.last.replace(step) != Some(step)
        {
            self.at_ms = at_ms;
        }
    }
}
