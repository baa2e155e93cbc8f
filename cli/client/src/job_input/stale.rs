//! The warnings about shipped files that would pass for the job's own checkpoint or results.

use super::ignored::PatternPlace;
use crate::output::visible::visible;
use muster_blobs::{Workdir, content_pattern};
use muster_job_file::first_checkpoint_dir;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::jobs::job_spec::JobSpec;
use std::collections::BTreeSet;
use std::path::Path;

/// One text for each `checkpoint.dir` and each folder of an output that has shipped files.
#[must_use]
pub fn warnings(spec: &JobSpec, workdir: &Workdir<'_>, place: PatternPlace) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let distinct = spec.tasks.iter().filter(|task| seen.insert(task.common));
    let folders: Vec<String> = distinct.filter_map(|task| first_checkpoint_dir(spec, task)).collect();
    let saves: BTreeSet<&str> = folders.iter().map(String::as_str).collect();
    let outputs = spec.tasks.iter().flat_map(|task| task.outputs().iter().map(|output| &*output.path));
    let results: BTreeSet<&str> =
        outputs.filter(|path| *path != CHANGED_FILES && !saves.contains(path)).collect();
    let start = spec.commons.first().and_then(|common| common.process.start.as_deref());
    let warning = |folder: &str| {
        let in_workdir = Path::new(start.unwrap_or_default()).join(folder);
        // Shipping fails with the same error.
        let file = workdir.first_shipped_in(&in_workdir).ok()??;
        let (what, effect) = if saves.contains(folder) {
            ("`checkpoint.dir`", "the program may resume from them instead of starting over")
        } else {
            ("the output", "if the program writes there, they are stored with its results")
        };
        let next = place.advice(&[content_pattern(&in_workdir)]);
        Some(visible(&format!(
            "{what} {folder} has local files that are shipped, such as {}: {effect}; to leave them out, {next}",
            file.display()
        )))
    };
    saves.iter().chain(&results).copied().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};

    #[test]
    fn shipped_checkpoint_dir_gets_a_warning_until_it_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("runs/a")).unwrap();
        std::fs::write(dir.path().join("runs/a/last.pt"), "").unwrap();
        for (saves, ignore, count) in [
            ("runs/a", None, 1),
            ("runs/{{ params.name }}", None, 1),
            ("runs/a", Some("/runs/a/*".to_owned()), 0),
            ("runs/b", None, 0),
        ] {
            let text =
                format!("params: {{name: a}}\ntasks: {{t: {{run: x, checkpoint: {{dir: {saves:?}}}}}}}");
            let (_, job) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).unwrap();
            let workdir =
                Workdir { dir: dir.path(), ignore: ignore.as_slice(), gitignore: false, times: false };
            let found = warnings(&job.spec, &workdir, PatternPlace::JobFile);
            assert_eq!(found.len(), count, "{saves}: {found:?}");
        }
    }

    #[test]
    fn hint_pattern_leaves_out_the_shipped_saves() {
        for saves in ["runs/a", "./runs/a/", "runs/a[1]"] {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(dir.path().join(saves)).unwrap();
            std::fs::write(dir.path().join(saves).join("last.pt"), "weights").unwrap();
            let before = Workdir { dir: dir.path(), ignore: &[], gitignore: false, times: false };
            assert!(before.first_shipped_in(Path::new("runs")).unwrap().is_some());
            let ignore = [content_pattern(Path::new(saves))];
            let after = Workdir { ignore: &ignore, ..before };
            assert_eq!(after.first_shipped_in(Path::new("runs")).unwrap(), None, "{saves}");
        }
    }
}
