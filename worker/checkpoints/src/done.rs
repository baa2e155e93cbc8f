//! Finds the newest file of a restored checkpoint that matches `checkpoint.done`, for `$MUSTER_RESUME_SAVE`.
//! Out of scope: the decision when a save is complete.

use muster_grading::names::{Pattern, step_in_name};
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::job_spec::CheckpointSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use walkdir::WalkDir;

/// The matching file that was modified last. `restored` is the directory of `$MUSTER_RESUME_FROM`. Blocks.
///
/// A rank that writes such files itself gets its own, and not a `foreign` one with the state of another rank.
#[must_use]
pub fn newest_done(restored: &Path, spec: &CheckpointSpec, foreign: &BTreeSet<PathBuf>) -> Option<PathBuf> {
    let patterns = patterns(spec.done.as_deref()?, spec.dir.as_deref());
    let depth = patterns.iter().map(|pattern| depth_of(pattern.text())).max()?;
    let is_done = |path: &Path| {
        let below = path.strip_prefix(restored).ok().and_then(Path::to_str);
        below.is_some_and(|below| patterns.iter().any(|pattern| pattern.is_match(below)))
    };
    // The program could not load a save whose files cannot be listed either.
    let entries = WalkDir::new(restored).min_depth(1).max_depth(depth).into_iter().flatten();
    let files = entries.filter(|entry| !entry.file_type().is_dir() && is_done(entry.path()));
    let mut dated: Vec<(SystemTime, PathBuf)> =
        files.filter_map(|file| Some((file.metadata().ok()?.modified().ok()?, file.into_path()))).collect();
    // Of two files with the same time, `step-10` comes after `step-9`.
    dated.sort_by_cached_key(|(modified, path)| (*modified, path.as_os_str().len(), path.clone()));
    let (_, newest) = dated.last()?;
    let own = dated.iter().map(|(_, path)| path).rfind(|path| !foreign.contains(*path));
    // In some programs, the rank that finishes last writes the file for all.
    let current = own.filter(|own| step_of(own, restored) >= step_of(newest, restored));
    Some(current.unwrap_or(newest).clone())
}

/// As [`newest_done`], for files that only a manifest lists.
pub(crate) fn newest_listed(files: &BTreeMap<String, Modified>, spec: &CheckpointSpec) -> Option<String> {
    let patterns = patterns(spec.done.as_deref()?, spec.dir.as_deref());
    let done =
        files.iter().filter(|(path, _)| patterns.iter().any(|pattern| pattern.is_match(path.as_str())));
    done.max_by_key(|(path, modified)| (**modified, path.len())).map(|(path, _)| path.clone())
}

fn step_of(file: &Path, restored: &Path) -> Option<u64> {
    step_in_name(file.strip_prefix(restored).ok()?.to_str()?).map(|(_, step)| step)
}

/// The forms of the pattern for paths in the restored directory. Without `dir`, the restored copy lacks the
/// directories that all its files had in common. An end that is cut between two braces is no pattern.
fn patterns(done: &str, dir: Option<&str>) -> Vec<Pattern> {
    let ends = done.match_indices('/').filter(|_| dir.is_none()).map(|(at, _)| &done[at + 1..]);
    std::iter::once(done).chain(ends).filter_map(|text| Pattern::new(text, dir).ok()).collect()
}

fn depth_of(pattern: &str) -> usize {
    if pattern.contains("**") { usize::MAX } else { pattern.split('/').count() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn newest_done_is_the_last_modified_file_that_matches() {
        let steps = [("step-9/DONE", 2), ("step-10/DONE", 2), ("step-20/DONE", 1), ("step-30/weights", 3)];
        for (dir, done, files, expected) in [
            (Some("out"), "step-*/DONE", &steps[..], Some("step-10/DONE")),
            (Some("runs/a"), "runs/a/step-*/DONE", &steps, Some("step-10/DONE")),
            (Some("out"), "**/DONE", &steps, Some("step-10/DONE")),
            (Some("out"), "DONE", &steps, None),
            (Some("out"), "step-*", &steps, None),
            (Some("out"), "step-*/DONE", &[("DONE", 1)], None),
            (None, "run/step-*/DONE", &[("DONE", 1), ("weights", 2)], Some("DONE")),
            (None, "run/step-*/DONE", &steps, Some("step-10/DONE")),
        ] {
            let restored = tempfile::tempdir().unwrap();
            for (name, seconds) in files {
                let path = restored.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                let modified = UNIX_EPOCH + Duration::from_secs(*seconds);
                std::fs::File::create(path).unwrap().set_modified(modified).unwrap();
            }
            let spec = CheckpointSpec {
                dir: dir.map(Into::into),
                done: Some(done.into()),
                ..CheckpointSpec::default()
            };
            let expected = expected.map(|name| restored.path().join(name));
            assert_eq!(newest_done(restored.path(), &spec, &BTreeSet::new()), expected, "{dir:?}, {done}");
        }
    }
}
