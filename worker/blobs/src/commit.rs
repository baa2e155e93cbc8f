//! The commit of a working directory, which a job records.

use crate::select::repository::{git, output};
use crate::{Selection, Workdir};
use muster_model::artifacts::shipped_code::GitCommit;

impl Workdir<'_> {
    /// The commit that is checked out. `None` if the directory is no part of one, or if git has no answer: a job
    /// runs without that record. `selection` saves a walk.
    #[must_use]
    pub fn commit(&self, selection: Option<&Selection>) -> Option<GitCommit> {
        let top = self.dir.canonicalize().ok()?;
        top.ancestors().find(|dir| dir.join(".git").exists())?;
        // The second name fails in a folder that only lies below a repository, such as one of a home directory.
        let ids = output(git(&top).args(["rev-parse", "HEAD", "HEAD:./"])).ok()?;
        // A new file only counts if it is shipped.
        let has_new_file = match selection {
            Some(selection) if self.gitignore => selection.has_new_file,
            _ => Self { gitignore: true, ..*self }.select().ok()?.has_new_file,
        };
        let status = ["status", "--porcelain", "--untracked-files=no", "--", "."];
        let is_modified = has_new_file || !output(git(&top).args(status)).ok()?.is_empty();
        GitCommit::new(str::from_utf8(&ids).ok()?.lines().next()?, is_modified)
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
