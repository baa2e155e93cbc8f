//! The step that a program has reached, by its metrics.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// A file in the directory of an attempt.
const METRICS: &str = "metrics.jsonl";
/// Only the last bytes of the metrics are read.
const TAIL: u64 = 16 << 10;

/// The last `step` in the metrics of the attempt in `root`. Blocks.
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
