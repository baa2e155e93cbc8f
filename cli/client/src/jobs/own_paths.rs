//! Finds the absolute paths in a text that lead into a project on this machine, and what a job gets of them.

use muster_blobs::{Workdir, is_environment};
use percent_encoding::percent_decode_str;
use std::path::{Component, Path, PathBuf};

/// An absolute path into the project.
#[derive(Debug, PartialEq, Eq)]
pub struct OwnPath<'a> {
    pub written: &'a str,
    /// Relative to the top of the project.
    pub below: PathBuf,
}

/// What a path of a project is for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Sent,
    /// It lies in an environment, whose programs and editable packages are those of this machine.
    Environment,
    LeftOut,
    /// The program may create it.
    Absent,
}

impl Fate {
    /// `below` is relative to the workdir.
    #[must_use]
    pub fn of(below: &Path, files: &Workdir<'_>) -> Self {
        let steps: Vec<&Path> = below.ancestors().filter(|step| !step.as_os_str().is_empty()).collect();
        if steps.iter().any(|step| is_environment(&files.dir.join(step))) {
            return Self::Environment;
        }
        if files.dir.join(below).symlink_metadata().is_err() {
            return Self::Absent;
        }
        // A link is sent without what lies behind it.
        let entry = steps.iter().rfind(|step| files.dir.join(step).is_symlink()).or(steps.first());
        // Shipping reports an error of the selection.
        if entry.is_none_or(|entry| files.ships(entry).unwrap_or(true)) { Self::Sent } else { Self::LeftOut }
    }
}

/// An absolute path, relative to the folder `top`, which has no links. `None` if it lies elsewhere. Links in the folder
/// are not followed, because the `python` of an environment is one.
#[must_use]
pub fn below(path: &Path, top: &Path) -> Option<PathBuf> {
    let mut reached = PathBuf::new();
    for part in path.components() {
        if !reached.starts_with(top) {
            reached = reached.join(part).canonicalize().ok()?;
        } else if part == Component::ParentDir {
            reached.pop();
        } else {
            reached.push(part);
        }
    }
    reached.strip_prefix(top).ok().map(Path::to_owned)
}

/// The path of `to` as seen from the folder `from`. Both are relative to the same folder.
#[must_use]
pub fn relative(to: &Path, from: &Path) -> PathBuf {
    let shared = from.iter().zip(to).take_while(|(one, other)| one == other).count();
    let up = from.iter().skip(shared).map(|_| Component::ParentDir.as_os_str());
    let path: PathBuf = up.chain(to.iter().skip(shared)).collect();
    if path.as_os_str().is_empty() { ".".into() } else { path }
}

/// The path that one argument of a program is, or has after `=`.
#[must_use]
pub fn in_word<'a>(word: &'a str, top: &Path) -> Option<OwnPath<'a>> {
    let written = if word.starts_with('/') { word } else { word.split_once('=')?.1 };
    let below = below(Path::new(written), top).filter(|_| written.starts_with('/'))?;
    Some(OwnPath { written, below })
}

/// The paths in a script or a list of packages, also as `file:` URLs. Comments do not count.
#[must_use]
pub fn in_text<'a>(text: &'a str, top: &Path) -> Vec<OwnPath<'a>> {
    let lines = text.lines().filter(|line| line.starts_with("#!") || !line.trim_start().starts_with('#'));
    let found = lines.flat_map(|line| line.match_indices('/').filter_map(|(at, _)| path_at(line, at)));
    let own = |written: &'a str| {
        let decoded = percent_decode_str(written).decode_utf8_lossy();
        let below = below(Path::new(written), top).or_else(|| below(Path::new(&*decoded), top))?;
        Some(OwnPath { written, below })
    };
    found.filter_map(own).collect()
}

/// The path that begins at this slash of a line, if one does.
fn path_at(line: &str, at: usize) -> Option<&str> {
    let (before, rest) = line.split_at(at);
    let word = before.rsplit(char::is_whitespace).next().unwrap_or_default();
    let begins = match word.chars().next_back() {
        Some(quote @ ('"' | '\'')) if before.matches(quote).count() % 2 == 1 => {
            return rest.split(quote).next();
        }
        // In a list of paths, and not after the name of another machine.
        Some(':') => word.ends_with("file:") || word.contains(['/', '$']),
        Some(last) => "=,(<>;|&@!".contains(last) || word == "-e" || word == "-r",
        None => true,
    };
    begins.then(|| rest.split(|c: char| c.is_whitespace() || "\"';|&<>),:[#".contains(c)).next())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_path_is_found_in_each_notation_and_through_links() {
        let outer = tempfile::tempdir().unwrap();
        let outer = outer.path().canonicalize().unwrap();
        let top = outer.join("my project");
        std::fs::create_dir(&top).unwrap();
        std::os::unix::fs::symlink(&top, outer.join("link")).unwrap();
        for (text, expected) in [
            ("-e file://OUT/my%20project", Some("")),
            ("lib @ file://OUT/link/libs/a#egg=lib", Some("libs/a")),
            ("cd 'OUT/my project/src' && make", Some("src")),
            ("PYTHONPATH=/opt:OUT/link/a/../b python", Some("b")),
            ("#!OUT/link/.venv/bin/python", Some(".venv/bin/python")),
            ("# OUT/link/a", None),
            ("cp a laptop:OUT/link/a https://example.orgOUT/link", None),
            ("cat OUT/link/../other OUT/linked $HOME/OUT/link", None),
        ] {
            let text = text.replace("OUT", outer.to_str().unwrap());
            let found: Vec<PathBuf> = in_text(&text, &top).into_iter().map(|own| own.below).collect();
            assert_eq!(found, Vec::from_iter(expected.map(PathBuf::from)), "{text}");
        }
    }

    #[test]
    fn own_path_is_written_relative_to_the_start() {
        for (to, from, expected) in
            [("a/b", "", "a/b"), ("a", "a", "."), ("", "a/b", "../.."), ("a/c", "a/b", "../c")]
        {
            assert_eq!(relative(Path::new(to), Path::new(from)), Path::new(expected));
        }
    }
}
