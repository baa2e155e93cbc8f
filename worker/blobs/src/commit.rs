//! The commit of a working directory, which a job records.

use crate::select::repository::{git, output};
use crate::{Selection, Workdir};
use muster_model::artifacts::shipped_code::GitCommit;
use std::process::{Child, Stdio};

/// A commit that git still compares with the files.
#[derive(Debug)]
pub struct PendingCommit {
    id: String,
    /// `git status`. `None` if a file is known to be new.
    status: Option<Child>,
}

impl PendingCommit {
    /// Waits for git. `None` if it has no answer.
    #[must_use]
    pub fn finish(self) -> Option<GitCommit> {
        let is_modified = match self.status {
            Some(git) => !git.wait_with_output().ok().filter(|ran| ran.status.success())?.stdout.is_empty(),
            None => true,
        };
        GitCommit::new(&self.id, is_modified)
    }
}

impl Workdir<'_> {
    /// The commit that is checked out. `None` if the directory is no part of one, or if git has no answer: a job
    /// runs without that record. `selection` saves a walk.
    #[must_use]
    pub fn commit(&self, selection: Option<&Selection>) -> Option<GitCommit> {
        self.begin_commit(selection)?.finish()
    }

    /// As [`Self::commit`], for a caller that packs the files while git looks at each.
    #[must_use]
    pub fn begin_commit(&self, selection: Option<&Selection>) -> Option<PendingCommit> {
        let top = self.dir.canonicalize().ok()?;
        top.ancestors().find(|dir| dir.join(".git").exists())?;
        // The second name fails in a folder that only lies below a repository, such as one of a home directory.
        let ids = output(git(&top).args(["rev-parse", "HEAD", "HEAD:./"])).ok()?;
        // A new file only counts if it is shipped.
        let has_new_file = match selection {
            Some(selection) if self.gitignore => selection.has_new_file,
            _ => Self { gitignore: true, ..*self }.select().ok()?.has_new_file,
        };
        let id = str::from_utf8(&ids).ok()?.lines().next()?.to_owned();
        let mut status = git(&top);
        status.args(["status", "--porcelain", "--untracked-files=no", "--", "."]);
        status.stdout(Stdio::piped()).stderr(Stdio::null());
        let status = if has_new_file { None } else { Some(status.spawn().ok()?) };
        Some(PendingCommit { id, status })
    }
}

#[cfg(test)]
mod tests {
    use crate::Workdir;
    use crate::test_dir::{directory, git, write};
    use std::path::Path;

    #[test]
    fn git_commit_is_marked_if_a_shipped_file_differs() {
        let top = directory(&["train.py"]);
        let ignore = ["/out".to_owned()];
        let state = |dir: &Path| {
            Workdir { dir, ignore: &ignore, gitignore: true, times: false }
                .commit(None)
                .map(|it| it.is_modified)
        };
        git(top.path(), "init");
        assert_eq!(state(top.path()), None, "no commit yet");
        git(top.path(), "add .");
        git(top.path(), "commit -m first");
        write(top.path(), &[("out/step-1.pt", ""), (".env", ""), ("__pycache__/a.pyc", "")]);
        assert_eq!(state(top.path()), Some(false));
        assert_eq!(state(&top.path().join("out")), None, "the commit lacks this folder");
        for file in ["new.py", "train.py"] {
            write(top.path(), &[(file, "edited")]);
            assert_eq!(state(top.path()), Some(true), "{file}");
            std::fs::remove_file(top.path().join(file)).unwrap();
        }
    }
}
