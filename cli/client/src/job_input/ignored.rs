//! The warning about files that a task may need, and that `gitignore` leaves out.

use crate::output::visible::visible;
use muster_blobs::Workdir;
use muster_model::values::shell::in_quotes;
use std::path::Path;

/// Maximum number of names in the warning.
const NAMES_MAX: usize = 20;

/// Where the user writes patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternPlace {
    JobFile,
    Options,
}

/// The text of the warning. `None` if nothing of that kind is left out. No task needs the `job_file`.
#[must_use]
pub fn warning(workdir: &Workdir<'_>, place: PatternPlace, job_file: Option<&Path>) -> Option<String> {
    // Shipping fails with the same error.
    let mut all = workdir.ignored_data().ok()?;
    if let Some(job_file) = job_file.and_then(|file| file.canonicalize().ok()) {
        all.retain(|one| !workdir.dir.join(&one.shown).canonicalize().is_ok_and(|path| path == job_file));
    }
    let first = all.first()?;
    let names: Vec<&str> = all.iter().take(NAMES_MAX).map(|one| one.shown.as_str()).collect();
    let more = match all.len() - names.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let pattern = format!("!{}", first.pattern);
    let next = match place {
        PatternPlace::JobFile => {
            format!("add a pattern such as {} to `ignore`", serde_json::Value::from(pattern))
        }
        PatternPlace::Options => format!("add an option such as --ignore {}", in_quotes(&pattern)),
    };
    Some(format!(
        "git ignores these files, so tasks do not get them: {}{more}; to ship one, {}; without the `!`, it \
         confirms that tasks do not need it",
        visible(&names.join(", ")),
        visible(&next)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_job_file_is_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let job_file = dir.path().join("job.yaml");
        std::fs::write(dir.path().join(".gitignore"), "*.yaml").unwrap();
        std::fs::write(&job_file, "").unwrap();
        let workdir = Workdir { dir: dir.path(), ignore: &[], gitignore: true, times: false };
        assert_eq!(warning(&workdir, PatternPlace::JobFile, Some(&job_file)), None);
        std::fs::write(dir.path().join("model.yaml"), "").unwrap();
        let text = warning(&workdir, PatternPlace::JobFile, Some(&job_file)).unwrap();
        assert!(text.contains("do not get them: model.yaml;"), "{text}");
    }
}
