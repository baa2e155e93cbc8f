//! The warning about files that a task may need, and that the selection leaves out.

use crate::failure::Failure;
use crate::jobs::ship::unpackable;
use crate::output::visible::visible;
use muster_blobs::{IgnoredPath, Selection, Workdir};
use muster_model::values::shell::in_quotes;
use std::path::Path;

/// Maximum number of names of one kind in the warning, which also has their patterns.
const NAMES_MAX: usize = 5;
/// Words in the path of an ignored file that probably has a key. The warning offers no pattern for it.
const KEY_WORDS: &str = "credential credentials ecdsa ed25519 jks key keys keystore kubeconfig netrc p12 passwd password \
                         passwords pem pfx pypirc rsa secret secrets ssh token";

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

/// As [`checked_warning`], for a caller that learns of an error when it ships the files.
#[must_use]
pub fn warning(workdir: &Workdir<'_>, place: PatternPlace, job_file: Option<&Path>) -> Option<String> {
    checked_warning(workdir, place, job_file).ok()?
}

/// The text of the warning. `None` if nothing of that kind is left out. No task needs the `job_file`.
///
/// # Errors
/// The files cannot be selected.
pub fn checked_warning(
    workdir: &Workdir<'_>,
    place: PatternPlace,
    job_file: Option<&Path>,
) -> Result<Option<String>, Failure> {
    let selection = workdir.select().map_err(|error| unpackable(workdir.dir, &error))?;
    Ok(warning_of(&selection, workdir.dir, place, job_file))
}

/// The same for a selection of `dir` that exists.
#[must_use]
pub fn warning_of(
    selection: &Selection,
    dir: &Path,
    place: PatternPlace,
    job_file: Option<&Path>,
) -> Option<String> {
    let mut ignored = selection.ignored_data();
    if let Some(job_file) = job_file.and_then(|file| file.canonicalize().ok()) {
        ignored.retain(|one| !dir.join(&one.shown).canonicalize().is_ok_and(|path| path == job_file));
    }
    let (keys, ignored): (Vec<_>, Vec<_>) = ignored.into_iter().partition(is_like_key);
    let downloads = selection.downloaded_paths();
    let private = [selection.private_paths(), keys].concat();
    let mut lines = Vec::new();
    if !ignored.is_empty() {
        lines.push(format!("git ignores these files, so tasks do not get them: {};", names(&ignored)));
        lines.push(format!("to ship them, {}", place.advice(&patterns(&ignored))));
    }
    if !downloads.is_empty() {
        lines.push(format!("downloads are not sent as code: {};", names(&downloads)));
        lines.push(format!("name their artifacts as inputs, or {}", place.advice(&patterns(&downloads))));
    }
    if !private.is_empty() {
        lines.push(format!("credentials and environments stay on this machine: {};", names(&private)));
        lines.push("pass values as variables and secrets".to_owned());
    }
    if lines.is_empty() {
        return None;
    }
    lines.push("to end this warning, list what tasks do not need in .musterignore".to_owned());
    Some(lines.iter().map(|line| visible(line)).collect::<Vec<_>>().join("\n  "))
}

fn is_like_key(path: &IgnoredPath) -> bool {
    let mut words = path.shown.split(|c: char| !c.is_ascii_alphanumeric());
    words.any(|word| KEY_WORDS.split(' ').any(|known| word.eq_ignore_ascii_case(known)))
}

/// The first names.
fn names(all: &[IgnoredPath]) -> String {
    let (first, rest) = all.split_at(all.len().min(NAMES_MAX));
    let names: Vec<&str> = first.iter().map(|one| one.shown.as_str()).collect();
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    format!("{}{more}", names.join(", "))
}

/// The patterns that ship what [`names`] shows.
fn patterns(all: &[IgnoredPath]) -> Vec<String> {
    let mut patterns = Vec::new();
    for pattern in all.iter().take(NAMES_MAX).flat_map(|one| &one.shipping) {
        if !patterns.contains(pattern) {
            patterns.push(pattern.clone());
        }
    }
    patterns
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

    #[test]
    fn warning_has_short_lines_and_no_pattern_that_ships_a_key() {
        let dir = tempfile::tempdir().unwrap();
        for name in [".env", "deploy.pem", "rows.csv"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        std::fs::write(dir.path().join(".gitignore"), "*.pem\n*.csv").unwrap();
        let workdir = Workdir { dir: dir.path(), ignore: &[], gitignore: true, times: false };
        let text = warning(&workdir, PatternPlace::Options, None).unwrap();
        assert!(text.contains("stay on this machine: .env, deploy.pem;"), "{text}");
        assert!(text.contains("'!/rows.csv'") && text.matches('!').count() == 1, "{text}");
        assert!(text.lines().all(|line| line.len() < 80), "{text}");
        std::fs::write(dir.path().join(".musterignore"), ".env\n*.pem\nrows.csv").unwrap();
        assert_eq!(warning(&workdir, PatternPlace::Options, None), None);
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
                let name = text.split_once("get them: ").unwrap().1.split(';').take(1);
                let ignore: Vec<String> = if ships {
                    quoted.map(str::to_owned).collect()
                } else {
                    name.map(str::to_owned).collect()
                };
                let after = Workdir { ignore: &ignore, ..before };
                let shipped = after.first_shipped_in(Path::new("data/set")).unwrap();
                assert_eq!(shipped.is_some(), ships, "{rules}: {text}");
                assert_eq!(warning(&after, PatternPlace::JobFile, None), None, "{rules}: {text}");
            }
        }
    }
}
