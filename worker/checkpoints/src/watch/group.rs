//! What the times and names of watched files tell about their save.

use muster_model::artifacts::tree::times::Modified;
use std::time::Duration;

/// A program that begins a file within this time after another one is still saving. A step of a
/// training usually takes longer than the pause between two files.
pub const PAUSE: Duration = Duration::from_millis(500);
/// Files that were written within one tick of the kernel in an earlier save are written within this time in
/// each one. Otherwise, one of them is from the save before.
pub const TOGETHER: Duration = Duration::from_millis(100);
/// Part of the names of the best models, as in `model_best.pth.tar`.
const BEST: &str = "best";
/// Words in the names of other files that replace a numbered checkpoint.
const REPLACEMENTS: [&str; 4] = ["last", "latest", "newest", "final"];
/// Words in the names of files that a program saves when it is interrupted.
const INTERRUPTED: [&str; 5] = ["exception", "interrupted", "interrupt", "emergency", "sigterm"];

/// Whether a file that the program began to write at `begun` belongs to the save that ended at
/// `ended`.
pub fn continues(ended: Modified, begun: Modified) -> bool {
    between(ended, begun) <= PAUSE
}

/// The time from `a` to `b`.
pub fn between(a: Modified, b: Modified) -> Duration {
    Duration::from_millis(u64::try_from(ms(b).saturating_sub(ms(a))).unwrap_or(0))
}

fn ms((seconds, nanos): Modified) -> i64 {
    seconds.saturating_mul(1_000).saturating_add(i64::from(nanos / 1_000_000))
}

/// Whether the name tells that the file replaces a numbered one.
pub fn is_replacement(path: &str) -> bool {
    is_best(path) || has_word(path, &REPLACEMENTS) || has_word(path, &INTERRUPTED)
}

/// Whether the name tells that the file is the best model so far.
pub fn is_best(path: &str) -> bool {
    path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase().contains(BEST)
}

fn has_word(path: &str, words: &[&str]) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    name.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| words.contains(&word))
}

/// The directory of a path. Empty for the checkpoint directory itself.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The paths relative to the directory that contains all of them. The files of a checkpoint have
/// these names in `$MUSTER_RESUME_FROM`.
pub fn names(paths: &[String]) -> Vec<&str> {
    let common = paths.iter().map(|path| parent(path)).reduce(common).unwrap_or_default();
    let skipped = if common.is_empty() { 0 } else { common.len() + 1 };
    paths.iter().map(|path| &path[skipped..]).collect()
}

/// The directory that contains both directories.
fn common<'a>(a: &'a str, b: &'a str) -> &'a str {
    let same = a.split('/').zip(b.split('/')).take_while(|(a, b)| a == b);
    let length: usize = same.map(|(name, _)| name.len() + 1).sum();
    &a[..length.saturating_sub(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_names_begin_in_the_common_directory() {
        for (paths, expected) in [
            (vec!["model.pt"], vec!["model.pt"]),
            (vec!["run/last.ckpt"], vec!["last.ckpt"]),
            (vec!["run/a.pt", "run/b.pt"], vec!["a.pt", "b.pt"]),
            (vec!["run/a/m.pt", "run/ab/m.pt"], vec!["a/m.pt", "ab/m.pt"]),
            (vec!["a/m.pt", "m.pt"], vec!["a/m.pt", "m.pt"]),
        ] {
            let paths: Vec<String> = paths.into_iter().map(str::to_owned).collect();
            assert_eq!(names(&paths), expected);
        }
    }
}
