//! Selects the entries of a working directory that are shipped: all except those that match
//! `ignore:`, those that the project's `.gitignore` files exclude if the job asks for it, and
//! Muster's own data.
//!
//! Patterns have the syntax and the meaning of `.gitignore`: the last one that matches decides, and
//! nothing below an excluded directory can be included again.

use crate::tracked::Tracked;
use crate::{BlobError, Warning};
use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use muster_model::jobs::packages::LOCAL_ENVIRONMENT;
use muster_model::values::text_file;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// Name of Muster's data directory.
const OWN_DATA: &str = ".muster";
/// Files that identify other data directories: of `muster dev`, a coordinator and a worker.
const OWN_FILES: [[&str; 2]; 3] =
    [["member/member.toml", "workers"], ["member.toml", "state"], ["worker.toml", "journal"]];
/// Maximum number of entries of excluded directories that are compared with patterns that matched
/// nothing else.
const LOOK_MAX: usize = 50_000;

/// The rules for one directory.
#[derive(Debug)]
pub(crate) struct Filter {
    /// The absolute path of the directory.
    top: PathBuf,
    rules: Gitignore,
    patterns: Vec<Pattern>,
    /// The `.gitignore` files that apply to the present entry, those of deeper directories last:
    /// `above` from outside the directory, then one for each level.
    files: Option<Vec<Gitignore>>,
    above: usize,
    tracked: Tracked,
    /// The excluded directory that is being walked because git tracks files in it.
    opened: Option<PathBuf>,
    /// Directories whose content was not compared with the patterns.
    excluded: Vec<PathBuf>,
    pub warnings: Vec<Warning>,
}

/// One pattern of the job file, to find those without an effect.
#[derive(Debug)]
struct Pattern {
    text: String,
    rule: Gitignore,
    has_matched: bool,
}

impl Filter {
    pub fn new(dir: &Path, ignore: &[String], gitignore: bool) -> Result<Self, BlobError> {
        let patterns = ignore.iter().map(|text| {
            let rule = rules(std::slice::from_ref(text))?;
            Ok(Pattern {
                text: text.clone(),
                has_matched: rule.is_empty() || text == LOCAL_ENVIRONMENT,
                rule,
            })
        });
        let top = dir.canonicalize().map_err(BlobError::file("read", dir))?;
        let files = gitignore.then(|| files_above(&top));
        let mut warnings = Vec::new();
        let tracked = if gitignore && top.ancestors().any(|dir| dir.join(".git").exists()) {
            Tracked::below(&top).unwrap_or_else(|reason| {
                warnings.push(Warning::Git { reason });
                Tracked::default()
            })
        } else {
            Tracked::default()
        };
        Ok(Self {
            rules: rules(ignore)?,
            patterns: patterns.collect::<Result<_, BlobError>>()?,
            above: files.as_ref().map_or(0, Vec::len),
            files: files.map(|above| above.into_iter().chain([file_in(&top)]).collect()),
            top,
            tracked,
            opened: None,
            excluded: Vec::new(),
            warnings,
        })
    }

    /// Whether an entry with the relative path `below` is left out. Entries must be passed in the
    /// order of the walk, and the content of excluded directories must be skipped.
    pub fn excludes(&mut self, entry: &DirEntry, below: &Path) -> bool {
        let is_dir = entry.file_type().is_dir();
        for pattern in self.patterns.iter_mut().filter(|pattern| !pattern.has_matched) {
            pattern.has_matched = !pattern.rule.matched(below, is_dir).is_none();
        }
        let place = self.top.join(below);
        if let Some(files) = &mut self.files {
            files.truncate(self.above + entry.depth());
        }
        // Nothing else in an excluded directory can be included again.
        let is_opened = self.opened.as_ref().is_some_and(|opened| below.starts_with(opened));
        let matches = match self.rules.matched(below, is_dir) {
            Match::Ignore(_) => true,
            Match::Whitelist(_) if !is_opened => false,
            _ => {
                let found = self.git_matches(&place, is_dir);
                let is_tracked = (is_opened || found) && self.tracked.has(below, is_dir);
                if is_tracked && is_dir && !is_opened {
                    self.opened = Some(below.to_owned());
                }
                (is_opened || found) && !is_tracked
            }
        };
        let excluded = matches || self.is_own_data(entry, &place);
        match (is_dir, excluded, &mut self.files) {
            (true, true, _) => self.excluded.push(below.to_owned()),
            (true, false, Some(files)) => files.push(file_in(&place)),
            _ => {}
        }
        excluded
    }

    /// Whether the `.gitignore` files of the present entry exclude this absolute path by its own name.
    fn git_matches(&self, place: &Path, is_dir: bool) -> bool {
        let files = self.files.iter().flatten().rev();
        let above = files.filter(|file| place.parent().is_some_and(|dir| dir.starts_with(file.path())));
        let mut found = above.map(|file| file.matched(place, is_dir));
        found.find(|found| !found.is_none()).is_some_and(|found| found.is_ignore())
    }

    /// Whether a path above or below the present entry lacks a pattern with `!` that overrules git.
    pub fn needs_pattern(&self, below: &Path, is_dir: bool) -> bool {
        self.rules.matched(below, is_dir).is_none() && self.git_matches(&self.top.join(below), is_dir)
    }

    /// Whether an entry is left out for another reason than git's rules.
    pub fn is_listed(&self, below: &Path, is_dir: bool) -> bool {
        let has = |files: &[&str; 2]| files.iter().all(|file| self.top.join(below).join(file).exists());
        self.rules.matched(below, is_dir).is_ignore() || (is_dir && OWN_FILES.iter().any(has))
    }

    fn is_own_data(&mut self, entry: &DirEntry, place: &Path) -> bool {
        if entry.file_name() == OWN_DATA {
            return true;
        }
        let has = |files: &[&str; 2]| files.iter().all(|file| place.join(file).exists());
        let is_own = entry.file_type().is_dir() && OWN_FILES.iter().any(has);
        if is_own {
            self.warnings.push(Warning::OwnData { path: entry.path().to_owned() });
        }
        is_own
    }

    /// Ends the walk. Returns all warnings, also about patterns that matched nothing.
    pub fn finish(mut self) -> Vec<Warning> {
        // `*.pyc` is useful even if all such files are in a directory that is excluded anyway.
        let inside = self.excluded.iter().flat_map(|dir| WalkDir::new(self.top.join(dir)).min_depth(1));
        let mut looks = 0;
        for entry in inside.flatten() {
            if looks == LOOK_MAX || self.patterns.iter().all(|pattern| pattern.has_matched) {
                break;
            }
            looks += 1;
            let Ok(below) = entry.path().strip_prefix(&self.top) else { continue };
            for pattern in self.patterns.iter_mut().filter(|pattern| !pattern.has_matched) {
                pattern.has_matched = !pattern.rule.matched(below, entry.file_type().is_dir()).is_none();
            }
        }
        if looks < LOOK_MAX {
            // Git creates its parts when it needs them, so such a pattern is no typing mistake.
            let unmatched =
                self.patterns.into_iter().filter(|it| !it.has_matched && !it.text.starts_with(".git/"));
            self.warnings.extend(unmatched.map(|pattern| Warning::Unmatched { pattern: pattern.text }));
        }
        self.warnings
    }
}

/// Parses patterns relative to the directory. `./data` is the same as `/data`, because `.gitignore`
/// has no other meaning for it.
fn rules(patterns: &[String]) -> Result<Gitignore, BlobError> {
    let mut builder = GitignoreBuilder::new("");
    for pattern in patterns {
        let invalid =
            |error: ignore::Error| BlobError::Pattern { pattern: pattern.clone(), reason: error.to_string() };
        let (not, path) = pattern.strip_prefix('!').map_or(("", pattern.as_str()), |path| ("!", path));
        let line = path.strip_prefix("./").map_or_else(|| pattern.clone(), |path| format!("{not}/{path}"));
        builder.add_line(None, &line).map_err(invalid)?;
    }
    builder
        .build()
        .map_err(|error| BlobError::Pattern { pattern: patterns.join(" "), reason: error.to_string() })
}

/// The `.gitignore` file of a directory. Without one, nothing matches. As in git, invalid lines have
/// no effect.
fn file_in(dir: &Path) -> Gitignore {
    let path = dir.join(".gitignore");
    let Ok(bytes) = std::fs::read(&path) else { return Gitignore::empty() };
    let mut builder = GitignoreBuilder::new(dir);
    for line in text_file::searchable(&bytes).lines() {
        let _ = builder.add_line(Some(path.clone()), line);
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}

/// The `.gitignore` files of the directories above `top` that belong to the same repository, the
/// outermost first.
fn files_above(top: &Path) -> Vec<Gitignore> {
    let Some(depth) = top.ancestors().position(|dir| dir.join(".git").exists()) else { return Vec::new() };
    let mut above: Vec<_> = top.ancestors().take(depth + 1).skip(1).map(file_in).collect();
    above.reverse();
    above
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_dir::directory;
    use std::collections::BTreeSet;

    /// The files that are shipped, and the warnings.
    fn shipped(dir: &Path, ignore: &[&str], gitignore: bool) -> (BTreeSet<String>, Vec<Warning>) {
        let ignore: Vec<String> = ignore.iter().map(|text| (*text).to_owned()).collect();
        let mut filter = Filter::new(dir, &ignore, gitignore).unwrap();
        let mut files = BTreeSet::new();
        let mut walk = WalkDir::new(dir).min_depth(1).into_iter();
        while let Some(entry) = walk.next() {
            let entry = entry.unwrap();
            let below = entry.path().strip_prefix(dir).unwrap();
            let is_dir = entry.file_type().is_dir();
            match (filter.excludes(&entry, below), is_dir) {
                (true, true) => walk.skip_current_dir(),
                (false, false) => drop(files.insert(below.display().to_string())),
                _ => {}
            }
        }
        (files, filter.finish())
    }

    #[test]
    fn ignore_patterns_have_the_meaning_of_gitignore() {
        let top = directory(&[
            "data/big",
            "sub/data/big",
            "a.ckpt",
            "keep.ckpt",
            "a b ",
            "src/x.pyc",
            "src/x.py",
            "#1",
        ]);
        let all = shipped(top.path(), &[], false).0;
        for (ignore, excluded) in [
            (&["./data"][..], &["data/big"][..]),
            (&["/data"], &["data/big"]),
            (&["data/"], &["data/big", "sub/data/big"]),
            (&["data/ "], &["data/big", "sub/data/big"]),
            (&["data/**"], &["data/big"]),
            (&["**/data"], &["data/big", "sub/data/big"]),
            (&["sub/data"], &["sub/data/big"]),
            (&["*.ckpt", "!keep.ckpt"], &["a.ckpt"]),
            (&["*.ckpt", "!./keep.ckpt"], &["a.ckpt"]),
            (&["a\\ b\\ "], &["a b "]),
            (&["*.py[co]"], &["src/x.pyc"]),
            (&["\\#1"], &["#1"]),
            (&["# a comment", ""], &[]),
        ] {
            let (files, warnings) = shipped(top.path(), ignore, false);
            let missing: Vec<_> = all.difference(&files).map(String::as_str).collect();
            assert_eq!((missing.as_slice(), warnings), (excluded, vec![]), "{ignore:?}");
        }
    }

    #[test]
    fn ignore_pattern_without_a_match_gives_a_warning() {
        let top = directory(&["data/big", "cache/x.pyc"]);
        let unmatched = |pattern: &str| Warning::Unmatched { pattern: pattern.into() };
        for (ignore, warnings) in [
            (&["dta"][..], vec![unmatched("dta")]),
            (&["data/**/"], vec![unmatched("data/**/")]),
            (&["cache", "*.pyc"], vec![]),
        ] {
            assert_eq!(shipped(top.path(), ignore, false).1, warnings, "{ignore:?}");
        }
        let invalid = Filter::new(top.path(), &["a{b".to_owned()], false);
        assert!(matches!(invalid, Err(BlobError::Pattern { pattern, .. }) if pattern == "a{b"));
    }

    #[test]
    fn gitignore_files_apply_as_in_git() {
        let top = directory(&[
            "repo/.git/HEAD",
            "repo/outer.log",
            "repo/project/a.log",
            "repo/project/keep.log",
            "repo/project/src/build/x",
            "repo/project/src/other/build/x",
            "repo/project/z.o",
        ]);
        let project = top.path().join("repo/project");
        std::fs::write(top.path().join(".gitignore"), "*\n").unwrap();
        std::fs::write(top.path().join("repo/.gitignore"), "*.log\n*.o\n").unwrap();
        std::fs::write(project.join(".gitignore"), "!keep.log\n").unwrap();
        std::fs::write(project.join("src/.gitignore"), "/build\n").unwrap();
        let names = |files: &[&str]| files.iter().map(|file| (*file).to_owned()).collect::<BTreeSet<_>>();
        let own = [".gitignore", "keep.log", "src/.gitignore", "src/other/build/x"];
        assert_eq!(shipped(&project, &[], true).0, names(&own));
        // As PowerShell writes it.
        let utf_16: Vec<u8> = "\u{feff}/build\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(project.join("src/.gitignore"), utf_16).unwrap();
        assert_eq!(shipped(&project, &[], true).0, names(&own));
        // The patterns of the job come first.
        let with = [".gitignore", "src/.gitignore", "src/other/build/x", "z.o"];
        assert_eq!(shipped(&project, &["!z.o", "keep.log"], true).0, names(&with));
        assert_eq!(shipped(&project, &[], false).0.len(), 7);
    }

    #[test]
    fn gitignore_does_not_exclude_files_that_git_tracks() {
        let top = directory(&["pre.pyc", "x.pyc", "build/lib/a.so", "build/lib/b.so", "build/c", "src/a.py"]);
        let git = |args: &[&str]| {
            let ran = std::process::Command::new("git").arg("-C").arg(top.path()).args(args).output();
            ran.is_ok_and(|ran| ran.status.success())
        };
        assert!(git(&["init", "--quiet"]), "the test needs git");
        std::fs::write(top.path().join(".gitignore"), "*.pyc\nbuild/\n").unwrap();
        assert!(git(&["add", "--force", "pre.pyc", "build/lib/a.so", "src"]));
        let ships = |ignore: &[&str]| {
            let (mut files, warnings) = shipped(top.path(), ignore, true);
            files.retain(|file| !file.starts_with(".git/"));
            (files.into_iter().collect::<Vec<_>>(), warnings)
        };
        let all = [".gitignore", "build/lib/a.so", "pre.pyc", "src/a.py"].map(str::to_owned).to_vec();
        assert_eq!(ships(&[]), (all, vec![]));
        let fewer = [".gitignore", "src/a.py"].map(str::to_owned).to_vec();
        assert_eq!(ships(&["*.so", "pre.pyc"]).0, fewer);
        // An index that git cannot read.
        std::fs::write(top.path().join(".git/index"), "damaged").unwrap();
        assert!(matches!(&ships(&[]).1[..], [Warning::Git { .. }]));
    }

    #[test]
    fn muster_data_directories_are_never_shipped() {
        let top = directory(&[
            "a.py",
            "sub/.muster/workers/w1/x",
            "dev-data/member/member.toml",
            "dev-data/workers/w1/journal",
            "w/worker.toml",
            "w/journal",
            "config/worker.toml",
        ]);
        let (files, warnings) = shipped(top.path(), &[], false);
        assert_eq!(files, BTreeSet::from(["a.py".to_owned(), "config/worker.toml".to_owned()]));
        let mut paths: Vec<_> = warnings.iter().map(|warning| format!("{warning}")).collect();
        paths.sort();
        assert_eq!(paths.len(), 2);
        assert!(paths[0].contains("dev-data is a data directory"), "{paths:?}");
    }
}
