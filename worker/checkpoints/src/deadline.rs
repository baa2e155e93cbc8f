//! `$MUSTER_DEADLINE_FILE`: tells a task when it must have ended.

use muster_host::clock::{boot_ms, wall_ms};
use muster_host::replace::replace;
use std::io;
use std::path::Path;

/// Writes the time at which no process of the task runs any more, `deadline` (boot-time clock, ms),
/// as an RFC 3339 time in UTC with a newline. The file is replaced atomically, so a reader sees the
/// new or the old content.
///
/// # Errors
/// Errors of the file system.
pub fn write(file: &Path, deadline: u64) -> io::Result<()> {
    let left = deadline.saturating_sub(boot_ms());
    let at = i64::try_from(wall_ms().saturating_add(left)).unwrap_or(i64::MAX);
    let at = jiff::Timestamp::from_millisecond(at).map_err(io::Error::other)?;
    replace(file, format!("{at:.3}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_file_has_wall_time_and_is_replaced_atomically() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("deadline");
        let before = i64::try_from(wall_ms()).unwrap();
        write(&file, boot_ms() + 90_000).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        let at: jiff::Timestamp = text.trim_end().parse().unwrap();
        let ms = at.as_millisecond() - before;
        assert!(text.ends_with("Z\n") && text.len() == "2026-01-01T00:00:00.000Z\n".len(), "{text}");
        assert!((89_000..200_000).contains(&ms), "{ms}");
        // A deadline in the past is written as the current time.
        write(&file, 0).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(text.trim_end().parse::<jiff::Timestamp>().unwrap() < at);
        assert_eq!(std::fs::read_dir(top.path()).unwrap().count(), 1);
    }
}
