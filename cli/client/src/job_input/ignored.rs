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

impl PatternPlace {
    /// The advice to add these patterns, in the form that the user can copy.
    pub(super) fn advice(self, patterns: &[String]) -> String {
        let written = patterns.iter().map(|pattern| match self {
            Self::JobFile => serde_json::Value::from(pattern.as_str()).to_string(),
            Self::Options => format!("--ignore {}", in_quotes(pattern)),
        });
        let written: Vec<String> = written.collect();
        match self {
            Self::JobFile => format!("add {} to `ignore`", written.join(", ")),
            Self::Options => format!("add {}", written.join(" ")),
        }
    }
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
    let has_passwords = names.iter().any(|name| name.rsplit('/').next() == Some(".env"));
    let caution = if has_passwords {
        "; .env often has passwords, so pass its values as variables and secrets instead of shipping it"
    } else {
        ""
    };
    Some(visible(&format!(
        "git ignores these files, so tasks do not get them: {}{more}{caution}; to ship {}, {}; if tasks do not \
         need it, {}",
        names.join(", "),
        first.shown,
        place.advice(&first.shipping),
        place.advice(std::slice::from_ref(&first.pattern))
    )))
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
        std::fs::write(dir.path().join(".gitignore"), ".env").unwrap();
        std::fs::write(dir.path().join(".env"), "A=1").unwrap();
        assert!(warning(&workdir, PatternPlace::JobFile, None).unwrap().contains("often has passwords"));
    }

    #[test]
    fn hint_patterns_ship_the_data_or_end_the_warning() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("data/set/raw")).unwrap();
        for file in ["data/.gitkeep", "data/set/raw/a.bin"] {
            std::fs::write(dir.path().join(file), "rows").unwrap();
        }
        for words in [&["init", "--quiet"][..], &["add", "--force", "data/.gitkeep"]] {
            let status = std::process::Command::new("git").current_dir(dir.path()).args(words).status();
            assert!(status.unwrap().success());
        }
        for rules in ["/data/", "data/*", "data/**", "/data/\n*.bin", "/data/\nraw/", "*.bin"] {
            std::fs::write(dir.path().join(".gitignore"), rules).unwrap();
            let before = Workdir { dir: dir.path(), ignore: &[], gitignore: true, times: false };
            let text = warning(&before, PatternPlace::JobFile, None).unwrap();
            for ships in [true, false] {
                let quoted = text.split('"').skip(1).step_by(2);
                let ignore: Vec<String> =
                    quoted.filter(|it| it.starts_with('!') == ships).map(str::to_owned).collect();
                let after = Workdir { ignore: &ignore, ..before };
                let shipped = after.first_shipped_in(Path::new("data/set")).unwrap();
                assert_eq!(shipped.is_some(), ships, "{rules}: {text}");
                assert_eq!(warning(&after, PatternPlace::JobFile, None), None, "{rules}: {text}");
            }
        }
    }
}
