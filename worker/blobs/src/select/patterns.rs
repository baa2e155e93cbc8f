//! Patterns with the syntax of `.gitignore`: those of a job, and those in files. The crate `ignore` parses and matches
//! them. What a match leads to is not decided here.

use crate::control_file::{self, PATTERN_FILE_MAX};
use crate::{BlobError, Warning};
use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder, Glob};
use muster_model::values::text_file;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use walkdir::WalkDir;

/// Maximum number of entries of excluded folders that are compared with patterns that matched nothing else.
const LOOK_MAX: usize = 50_000;

/// What the user's patterns ask for an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wish {
    LeaveOut,
    /// A pattern such as `!data/**` or `!*.json`, whose author may not have thought of this entry.
    Send,
    /// A pattern such as `!.env`.
    SendByName,
}

impl Wish {
    pub fn of(glob: &Glob) -> Self {
        let last_name = glob.original().trim_end_matches('/').rsplit(['/', '!']).next().unwrap_or_default();
        match (glob.is_whitelist(), last_name.starts_with('*')) {
            (false, _) => Self::LeaveOut,
            (true, true) => Self::Send,
            (true, false) => Self::SendByName,
        }
    }
}

/// The patterns of `ignore`. They are relative to the working directory.
#[derive(Debug, Clone)]
pub(super) struct JobPatterns {
    all: Gitignore,
    /// Each pattern that has matched nothing so far.
    unmatched: Vec<(String, Gitignore)>,
    /// The folders whose content was not compared with them: path in the copy, and on this machine.
    skipped: Vec<(PathBuf, PathBuf)>,
}

impl JobPatterns {
    pub fn new(patterns: &[String]) -> Result<Self, BlobError> {
        let mut unmatched = Vec::new();
        for text in patterns {
            let rule = parsed(std::slice::from_ref(text))?;
            if !rule.is_empty() && !may_match_nothing(text) {
                unmatched.push((text.clone(), rule));
            }
        }
        Ok(Self { all: parsed(patterns)?, unmatched, skipped: Vec::new() })
    }

    pub fn wish(&mut self, name: &Path, is_dir: bool) -> Option<Wish> {
        self.unmatched.retain(|(_, rule)| rule.matched(name, is_dir).is_none());
        self.all.matched(name, is_dir).inner().map(|glob| Wish::of(glob))
    }

    /// Records a folder that the walk does not enter.
    pub fn skip(&mut self, name: &Path, real: &Path) {
        if !self.unmatched.is_empty() {
            self.skipped.push((name.to_owned(), real.to_owned()));
        }
    }

    /// Call it after the walk.
    pub fn unmatched(&mut self) -> Vec<Warning> {
        // `*.pyc` is useful even if all such files are in a folder that is left out anyway.
        let skipped = std::mem::take(&mut self.skipped);
        let inside = skipped.iter().flat_map(|(name, real)| {
            let entries = WalkDir::new(real).min_depth(1).into_iter().flatten();
            entries.filter_map(move |entry| {
                Some((name.join(entry.path().strip_prefix(real).ok()?), entry.file_type().is_dir()))
            })
        });
        for (looks, (name, is_dir)) in inside.enumerate() {
            if looks == LOOK_MAX || self.unmatched.is_empty() {
                return Vec::new();
            }
            self.wish(&name, is_dir);
        }
        self.unmatched.drain(..).map(|(pattern, _)| Warning::Unmatched { pattern }).collect()
    }
}

/// Whether a pattern without a match is no typing mistake: git creates its parts when it needs them, and jobs of
/// earlier releases have recorded the other two.
fn may_match_nothing(pattern: &str) -> bool {
    pattern.trim_start_matches(['!', '/']).starts_with(".git/")
        || matches!(pattern, "**/.venv" | "__pycache__/")
}

/// `./data` is the same as `/data`, because `.gitignore` has no other meaning for it.
fn parsed(patterns: &[String]) -> Result<Gitignore, BlobError> {
    let invalid =
        |pattern: String, error: ignore::Error| BlobError::Pattern { pattern, reason: error.to_string() };
    let mut builder = GitignoreBuilder::new("");
    for pattern in patterns {
        let (not, path) = pattern.strip_prefix('!').map_or(("", pattern.as_str()), |path| ("!", path));
        let line = path.strip_prefix("./").map_or_else(|| pattern.clone(), |path| format!("{not}/{path}"));
        builder.add_line(None, &line).map_err(|error| invalid(pattern.clone(), error))?;
    }
    builder.build().map_err(|error| invalid(patterns.join(" "), error))
}

/// A file with patterns.
#[derive(Debug)]
struct RuleFile {
    patterns: Gitignore,
    /// Git reads neither UTF-16, which PowerShell writes, nor a `.gitignore` that is a link.
    is_unread_by_git: bool,
}

/// The files with patterns that apply in a folder. A later one has precedence.
#[derive(Debug, Clone, Default)]
pub(crate) struct RuleFiles(Vec<Arc<RuleFile>>);

impl RuleFiles {
    /// Adds a file, if it exists. Its patterns are relative to the absolute path `dir`. As in git, invalid lines have
    /// no effect.
    pub(super) fn read(&mut self, dir: &Path, file: &Path) -> Result<(), BlobError> {
        let Some(bytes) = control_file::read(file, PATTERN_FILE_MAX)? else { return Ok(()) };
        let mut builder = GitignoreBuilder::new(dir);
        for line in text_file::searchable(&bytes).lines() {
            let _ = builder.add_line(Some(file.to_owned()), line);
        }
        let invalid = |error: ignore::Error| BlobError::PatternFile {
            path: file.to_owned(),
            reason: error.to_string(),
        };
        let is_unread_by_git =
            text_file::utf8_mark_len(&bytes).is_none() || (file.ends_with(".gitignore") && file.is_symlink());
        self.0.push(Arc::new(RuleFile { patterns: builder.build().map_err(invalid)?, is_unread_by_git }));
        Ok(())
    }

    /// Moves the files of `inner` to the end.
    pub(super) fn append(&mut self, inner: &mut Self) {
        self.0.append(&mut inner.0);
    }

    /// The pattern that decides on an absolute path by its own name, regardless of the folders above it.
    pub(super) fn deciding(&self, real: &Path, is_dir: bool) -> Option<&Glob> {
        self.deciding_file(real, is_dir).map(|(_, glob)| glob)
    }

    pub(crate) fn ignore(&self, real: &Path, is_dir: bool) -> bool {
        self.deciding(real, is_dir).is_some_and(|glob| !glob.is_whitelist())
    }

    /// As [`Self::ignore`], if the deciding pattern is in a file that git does not read.
    pub(super) fn ignore_unknown_to_git(&self, real: &Path, is_dir: bool) -> bool {
        self.0.iter().any(|file| file.is_unread_by_git)
            && self
                .deciding_file(real, is_dir)
                .is_some_and(|(file, glob)| file.is_unread_by_git && !glob.is_whitelist())
    }

    fn deciding_file(&self, real: &Path, is_dir: bool) -> Option<(&RuleFile, &Glob)> {
        self.0.iter().rev().find_map(|file| match file.patterns.matched(real, is_dir) {
            Match::None => None,
            Match::Ignore(glob) | Match::Whitelist(glob) => Some((&**file, glob)),
        })
    }

    /// Whether the patterns ignore whatever the folder `real` has, as `scratch/*` does. Hidden files, such as
    /// `.gitkeep`, do not count.
    pub(super) fn ignore_content_of(&self, real: &Path) -> bool {
        let is_covered = |entry: std::fs::DirEntry| {
            entry.file_name().as_encoded_bytes().starts_with(b".")
                || self.ignore(&entry.path(), entry.file_type().is_ok_and(|kind| kind.is_dir()))
        };
        [false, true].into_iter().all(|is_dir| self.ignore(&real.join("any name"), is_dir))
            && real.read_dir().is_ok_and(|entries| entries.flatten().all(is_covered))
    }
}
