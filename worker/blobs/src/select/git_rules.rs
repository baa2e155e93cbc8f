//! What git says about the entries of one folder. Each repository has its own rules and index.
//!
//! Git itself answers where it can. The crate `ignore` applies the same files where it cannot: outside of a
//! repository, in an ignored folder that a pattern with `!` sends, and if git is missing or refuses the repository.

use super::git_dir::GitDir;
use super::patterns::RuleFiles;
use super::repository::{Repository, user_excludes};
use crate::control_file::{self, PATTERN_FILE_MAX};
use crate::{BlobError, Warning};
use ignore::gitignore::Glob;
use muster_model::values::text_file;
use std::path::Path;
use std::rc::Rc;

/// The rules for one folder. All paths are absolute.
#[derive(Debug, Clone, Default)]
pub(super) struct GitRules {
    repository: Option<Rc<Repository>>,
    pub files: RuleFiles,
    /// The files of outer folders that do not apply here.
    outer_files: RuleFiles,
    standing: Standing,
}

/// What the rules say about a folder itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Standing {
    #[default]
    Open,
    /// It is ignored, so only its tracked files are sent. Has the number of such folders down to this one.
    Closed(usize),
    /// It is ignored, and sent nevertheless. Its entries are judged by their own names.
    Reopened,
}

/// What git says about one entry.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GitView {
    pub is_tracked: bool,
    /// Whether the rules ignore it. A folder can be both ignored and tracked.
    pub is_ignored: bool,
}

impl GitRules {
    /// Adds the rules that the folder `real` has for its content.
    pub fn read(&mut self, real: &Path, warnings: &mut Vec<Warning>) -> Result<(), BlobError> {
        if real.join(".git").exists() {
            self.begin_repository(real, warnings)?;
        }
        self.files.read(real, &real.join(".gitignore"))
    }

    fn begin_repository(&mut self, root: &Path, warnings: &mut Vec<Warning>) -> Result<(), BlobError> {
        let common = GitDir::of(root)?.map_or_else(|| root.join(".git"), |git_dir| git_dir.common);
        // These are read first, because git would wait for a pipe.
        let mut excludes = RuleFiles::default();
        for file in user_excludes(root).into_iter().chain([common.join("info/exclude")]) {
            excludes.read(root, &file)?;
        }
        match Repository::open(root) {
            Ok(repository) => {
                self.end_outer_rules();
                self.repository = Some(Rc::new(repository));
            }
            Err(error) => {
                let path = root.to_owned();
                let reason = error.to_string();
                if may_name_excludes(&common.join("config"))? {
                    return Err(BlobError::Git { path, reason });
                }
                // Without the index, the outer rules stay in force: too few files are better than too many.
                warnings.push(Warning::Git { path, reason });
                self.repository = None;
            }
        }
        self.files.append(&mut excludes);
        Ok(())
    }

    fn end_outer_rules(&mut self) {
        self.outer_files.append(&mut self.files);
        self.repository = None;
        self.standing = Standing::Open;
    }

    /// The rules for a folder in this one, before [`Self::read`]. `is_wanted`: a pattern with `!` matches it.
    pub fn below(&self, view: GitView, is_wanted: bool) -> Self {
        let standing = match self.standing {
            Standing::Closed(folders) => Standing::Closed(folders + 1),
            same if !view.is_ignored => same,
            _ if is_wanted => Standing::Reopened,
            _ => Standing::Closed(1),
        };
        Self { standing, ..self.clone() }
    }

    /// Makes `real` the working directory, before [`Self::read`]. The user has named it, so rules that ignore it as a
    /// whole do not apply. If git tracks files in it, it is a part of the project, and they still apply to its content.
    pub fn begin_workdir(&mut self, real: &Path) {
        let is_closed = self.closed_folders() > 0;
        let is_code = |entry: std::fs::DirEntry| {
            !entry.file_name().as_encoded_bytes().starts_with(b".") && self.tracks(&entry.path())
        };
        if real.read_dir().is_ok_and(|entries| entries.flatten().any(is_code)) {
            if is_closed {
                self.standing = Standing::Reopened;
            }
        } else if is_closed || self.files.ignore_content_of(real) {
            self.end_outer_rules();
        }
    }

    /// One view for each entry of this folder, given by its path and whether it is a folder.
    pub fn views(&self, entries: &[(&Path, bool)]) -> Result<Vec<GitView>, BlobError> {
        let view = |(real, _): &(&Path, bool)| GitView { is_tracked: self.tracks(real), is_ignored: false };
        let mut views: Vec<GitView> = entries.iter().map(view).collect();
        // No rule matters for a tracked file.
        let open: Vec<usize> =
            (0..entries.len()).filter(|at| entries[*at].1 || !views[*at].is_tracked).collect();
        let paths: Vec<&Path> = open.iter().map(|at| entries[*at].0).collect();
        let of_git = match &self.repository {
            Some(repository) if self.standing == Standing::Open => Some(repository.ignores(&paths)?),
            _ => None,
        };
        for (asked, at) in open.into_iter().enumerate() {
            let (real, is_dir) = entries[at];
            views[at].is_ignored = match &of_git {
                Some(ignored) => ignored[asked] || self.files.ignore_unknown_to_git(real, is_dir),
                None => self.closed_folders() > 0 || self.files.ignore(real, is_dir),
            };
        }
        Ok(views)
    }

    /// The line of a `.gitignore` that seems to match an entry which git does not ignore: one of an outer repository,
    /// or one with braces. Its author may rely on it.
    pub fn line_without_effect(&self, real: &Path, is_dir: bool) -> Option<&Glob> {
        let glob = self.files.deciding(real, is_dir).or_else(|| self.outer_files.deciding(real, is_dir))?;
        (!glob.is_whitelist() && glob.from()?.ends_with(".gitignore")).then_some(glob)
    }

    /// The number of ignored folders above the entries of this one, itself included.
    pub fn closed_folders(&self) -> usize {
        match self.standing {
            Standing::Closed(folders) => folders,
            Standing::Open | Standing::Reopened => 0,
        }
    }

    /// Whether git would list a file here that it neither tracks nor ignores.
    pub fn is_watched(&self) -> bool {
        self.repository.is_some() && self.standing == Standing::Open
    }

    pub fn is_submodule(&self, real: &Path) -> bool {
        self.repository.as_ref().is_some_and(|repository| repository.is_submodule(real))
    }

    fn tracks(&self, real: &Path) -> bool {
        self.repository.as_ref().is_some_and(|repository| repository.tracks(real))
    }
}

/// Whether the settings of a repository may name a file of excludes, which only git could find.
fn may_name_excludes(config: &Path) -> Result<bool, BlobError> {
    let bytes = control_file::read(config, PATTERN_FILE_MAX)?.unwrap_or_default();
    let text = text_file::searchable(&bytes).to_ascii_lowercase();
    Ok(text.contains("excludesfile") || text.contains("[include"))
}
