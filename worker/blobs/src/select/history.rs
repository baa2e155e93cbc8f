//! Lets git produce the `.git` that a job gets. The original also has stashes, staged files and dropped commits.
//!
//! The result depends only on the commit, its tags and the names of the sent files, so its hash is the same for each
//! submission.

use super::repository::{git, git_at_top, output};
use crate::ignored::escaped;
use std::collections::{BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const PACK: &str = "objects/pack/pack-history.pack";
/// The settings without which git cannot read a repository with long hashes, and the digits of such a hash.
const SHA256_CONFIG: &str = "[core]\nrepositoryformatversion = 1\n[extensions]\nobjectformat = sha256\n";
const SHA256_DIGITS: usize = 64;

/// A `.git` that is sent.
#[derive(Debug)]
pub(crate) struct History {
    /// Its path in the copy.
    pub name: PathBuf,
    /// The absolute path of the top folder of its repository.
    pub root: PathBuf,
    /// The file that lists the commits at which a shallow clone ends. It need not exist.
    pub shallow: PathBuf,
    pub extent: Extent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The commits up to `HEAD` with their tags, and of the files only the sent ones, as `HEAD` has them.
    Version,
    /// All branches and tags with their files.
    Whole,
}

/// What a commit has, by whether a job gets it.
#[derive(Default)]
struct Content {
    /// The IDs of all folders and of the sent files, one in each line.
    objects: Vec<u8>,
    left_out: Vec<PathBuf>,
}

impl History {
    /// Creates the folder `.git` in `top`. `sent` has the paths in the copy of all that the job gets.
    pub fn write(&self, top: &Path, sent: &HashSet<&Path>) -> io::Result<()> {
        let to = top.join(".git");
        for folder in ["objects/pack", "refs", "info"] {
            fs::create_dir_all(to.join(folder))?;
        }
        // With `--quiet`, these fail without a branch and without a commit, but only one of the two can be missing.
        let branch = self.line(&["symbolic-ref", "--quiet", "HEAD"]);
        let commit = self.line(&["rev-parse", "--quiet", "--verify", "HEAD"]);
        let (branch, commit) = match (branch, commit) {
            (Ok(branch), Err(_)) => return fs::write(to.join("HEAD"), format!("ref: {branch}\n")),
            (branch, commit) => (branch.ok(), commit?),
        };
        let head = branch.as_ref().map_or_else(|| format!("{commit}\n"), |name| format!("ref: {name}\n"));
        fs::write(to.join("HEAD"), head)?;
        if commit.len() == SHA256_DIGITS {
            fs::write(to.join("config"), SHA256_CONFIG)?;
        }
        if self.shallow.is_file() {
            fs::copy(&self.shallow, to.join("shallow"))?;
        }
        let refs = self.refs(&commit, branch.as_deref())?;
        fs::write(to.join("packed-refs"), &refs)?;

        let is_sent = |path: &Path| sent.contains(self.name.with_file_name("").join(path).as_path());
        let content = self.content(&commit, &is_sent)?;
        self.write_pack(&commit, &refs, &content, &to.join(PACK))?;
        output(
            git_in_copy(top).args(["-c", "pack.writeReverseIndex=false", "index-pack"]).arg(to.join(PACK)),
        )?;
        output(git_in_copy(top).args(["read-tree", "HEAD"]))?;
        self.hide(&content.left_out, top)?;
        if self.extent == Extent::Version {
            fs::write(to.join("info/attributes"), unexported(&content.left_out, &is_sent))?;
        }
        Ok(())
    }

    fn git(&self, words: &[&str]) -> Command {
        let mut git = git_at_top(&self.root);
        git.arg("--no-replace-objects").args(words);
        git
    }

    fn line(&self, words: &[&str]) -> io::Result<String> {
        let text = String::from_utf8(output(&mut self.git(words))?).map_err(io::Error::other)?;
        Ok(text.trim_end().to_owned())
    }

    /// The text of `packed-refs`.
    fn refs(&self, commit: &str, branch: Option<&str>) -> io::Result<Vec<u8>> {
        let mut git = self.git(&["for-each-ref", "--format=%(objectname) %(refname)"]);
        match self.extent {
            Extent::Version => git.args(["--merged", commit, "refs/tags"]).args(branch),
            Extent::Whole => git.args(["refs/heads", "refs/remotes", "refs/tags"]),
        };
        output(&mut git)
    }

    fn content(&self, commit: &str, is_sent: &dyn Fn(&Path) -> bool) -> io::Result<Content> {
        let objects = output(&mut self.git(&["rev-parse", &format!("{commit}^{{tree}}")]))?;
        let mut content = Content { objects, ..Content::default() };
        let listed = output(&mut self.git(&["ls-tree", "-r", "-t", "-z", commit]))?;
        for line in listed.split(|byte| *byte == 0) {
            let Some(tab) = line.iter().position(|byte| *byte == b'\t') else { continue };
            let fields: Vec<&[u8]> = line[..tab].split(|byte| *byte == b' ').collect();
            let [_mode, kind, id] = fields[..] else { continue };
            let path = Path::new(OsStr::from_bytes(&line[tab + 1..]));
            if kind != b"tree" && !is_sent(path) {
                content.left_out.push(path.to_owned());
            } else if kind != b"commit" {
                content.objects.extend_from_slice(id);
                content.objects.push(b'\n');
            }
        }
        Ok(content)
    }

    fn write_pack(&self, commit: &str, refs: &[u8], content: &Content, pack: &Path) -> io::Result<()> {
        let mut tips = commit.as_bytes().to_vec();
        for line in refs.split(|byte| *byte == b'\n').filter_map(|line| line.get(..commit.len())) {
            tips.push(b'\n');
            tips.extend_from_slice(line);
        }
        tips.push(b'\n');
        let mut list = self.git(&["rev-list", "--objects", "--missing=allow-promisor"]);
        let mut packer = self.git(&["pack-objects", "--stdout", "--quiet", "--threads=1"]);
        if self.extent == Extent::Version {
            list.arg("--filter=tree:0");
            // The bytes must not depend on how the original is packed.
            packer.args(["--no-reuse-object", "--window=0", "--compression=6"]);
        }
        let mut objects = output(list.arg("--stdin").stdin(input(&tips)?))?;
        objects.extend_from_slice(&content.objects);
        output(packer.stdin(input(&objects)?).stdout(File::create(pack)?)).map(drop)
    }

    /// Keeps the files that only the copy lacks from making its version a modified one.
    fn hide(&self, left_out: &[PathBuf], top: &Path) -> io::Result<()> {
        let deleted =
            output(&mut self.git(&["diff-index", "-z", "--name-only", "--diff-filter=D", "HEAD", "--"]))?;
        let deleted: HashSet<&[u8]> = deleted.split(|byte| *byte == 0).collect();
        let mut hidden = Vec::new();
        for path in left_out.iter().map(|path| path.as_os_str().as_bytes()) {
            if !deleted.contains(path) {
                hidden.extend_from_slice(path);
                hidden.push(0);
            }
        }
        let words = ["update-index", "--skip-worktree", "-z", "--stdin"];
        output(git_in_copy(top).args(words).stdin(input(&hidden)?)).map(drop)
    }
}

/// The attributes with which `git archive` skips what the pack lacks. Builds list the files of a package with it.
fn unexported(left_out: &[PathBuf], is_sent: &dyn Fn(&Path) -> bool) -> String {
    let mut lines = BTreeSet::new();
    for path in left_out {
        let upper = path.ancestors().filter(|step| !step.as_os_str().is_empty() && !is_sent(step)).last();
        let pattern = escaped(upper.unwrap_or(path)).replace(|c: char| c.is_ascii_whitespace(), "?");
        lines.insert(format!("/{pattern} export-ignore\n"));
    }
    lines.into_iter().collect()
}

/// Git for the new repository in `top`. The user's settings would change the format of its files.
fn git_in_copy(top: &Path) -> Command {
    let mut copy = git(top);
    copy.arg("--git-dir=.git").env_remove("GIT_OBJECT_DIRECTORY");
    copy.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
    copy
}

/// A file to read these bytes from. With a pipe, both programs could wait for each other.
fn input(bytes: &[u8]) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}
