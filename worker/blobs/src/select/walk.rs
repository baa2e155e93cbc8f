//! Walks a working directory, and applies the rules in their order to each entry.

use super::credentials::{has_credentials, target_of};
use super::git_dir::{self, BUILD_FILES, GitDir};
use super::git_rules::{GitRules, GitView};
use super::history::{Extent, History};
use super::patterns::{JobPatterns, RuleFiles, Wish};
use super::private::{OWN_DATA, Private, is_data_directory};
use super::selection::{Reason, Scope, Selected, Selection, THREAD_ENTRIES, Withheld};
use crate::downloads;
use crate::links::{Lead, Root};
use crate::{BlobError, LinkFault, Warning, Workdir, parallel};
use muster_model::artifacts::tree::names::stored;
use std::collections::HashSet;
use std::fs::FileType;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use walkdir::WalkDir;

/// Number of folders below the top of a repository in which a build counts as its own, as in `packages/app`. Deeper
/// ones are mostly examples and tests.
const BUILD_DEPTH_MAX: usize = 2;
/// Number of files from which it pays to look for the marks of downloads in parallel.
const MANY_FILES: u64 = 1_000;

/// An entry of a folder.
#[derive(Debug, Clone)]
struct Found {
    /// Its path in the copy.
    name: PathBuf,
    /// Its absolute path, without links before its last name.
    real: PathBuf,
    kind: FileType,
}

/// The rules for the entries of one folder.
#[derive(Debug, Clone, Default)]
struct Rules {
    git: GitRules,
    /// The files `.musterignore`.
    own: RuleFiles,
    /// A pattern such as `!.ssh` names this folder or one above it, and so asks for the keys in it.
    are_keys_wanted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Sent,
    /// The user has asked for that, or expects it.
    LeftOut,
    Withheld(Reason),
    DataDirectory,
}

/// When a walk asks whether a file has the mark of a download, which takes as long as all else about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MarkCheck {
    Now,
    /// Until then, the file counts as no download.
    Afterwards,
}

struct Walk<'a> {
    workdir: &'a Workdir<'a>,
    scope: Scope<'a>,
    /// The absolute path of the working directory, without links.
    top: PathBuf,
    /// The top folder of the repository that has it, and the rules there.
    repository: Option<(PathBuf, Rules)>,
    files: u64,
    /// The folders with a build that asks git for the version, until the walk is back at the top of their repository.
    versioned: Vec<PathBuf>,
    /// The lines of `.gitignore` files that a warning names.
    named_lines: HashSet<(PathBuf, String)>,
    /// The targets of links such as `.env` that an earlier walk has found, and those that this one has.
    known_secrets: Vec<PathBuf>,
    found_secrets: Vec<PathBuf>,
    /// That for the files that are hardly ever downloads.
    mark_check: MarkCheck,
    /// The places among the selected entries of those that still need it.
    unchecked: Vec<usize>,
    selection: Selection,
}

pub(super) fn select(workdir: &Workdir<'_>, scope: Scope<'_>) -> Result<Selection, BlobError> {
    let first = walked(workdir, scope, Vec::new())?;
    if first.found_secrets.is_empty() {
        return Ok(first.selection);
    }
    // A target can come before its link.
    Ok(walked(workdir, scope, first.found_secrets)?.selection)
}

fn walked<'a>(
    workdir: &'a Workdir<'a>,
    scope: Scope<'a>,
    known_secrets: Vec<PathBuf>,
) -> Result<Walk<'a>, BlobError> {
    let walk = walked_once(workdir, scope, known_secrets.clone(), MarkCheck::Afterwards)?;
    let entries = &walk.selection.entries;
    let marks =
        parallel::map(&walk.unchecked, THREAD_ENTRIES, |at| downloads::is_download(&entries[*at].place));
    if marks.contains(&true) { walked_once(workdir, scope, known_secrets, MarkCheck::Now) } else { Ok(walk) }
}

fn walked_once<'a>(
    workdir: &'a Workdir<'a>,
    scope: Scope<'a>,
    known_secrets: Vec<PathBuf>,
    mark_check: MarkCheck,
) -> Result<Walk<'a>, BlobError> {
    let top = workdir.dir.canonicalize().map_err(BlobError::file("read", workdir.dir))?;
    downloads::forget_replaced(&top);
    let selection = Selection {
        entries: Vec::new(),
        histories: Vec::new(),
        withheld: Vec::new(),
        warnings: Vec::new(),
        root: Root::of(workdir.dir),
        has_new_file: false,
        patterns: JobPatterns::new(workdir.ignore)?,
        metadata: OnceLock::new(),
    };
    let mut walk = Walk {
        workdir,
        scope,
        top: top.clone(),
        repository: None,
        files: 0,
        versioned: Vec::new(),
        named_lines: HashSet::new(),
        known_secrets,
        found_secrets: Vec::new(),
        mark_check,
        unchecked: Vec::new(),
        selection,
    };
    let rules = walk.rules_of_top()?;
    walk.add_content(Path::new(""), &top, &rules)?;
    Ok(walk)
}

impl Walk<'_> {
    /// Collects the rules from the top of the repository down to the working directory.
    fn rules_of_top(&mut self) -> Result<Rules, BlobError> {
        let top = self.top.clone();
        let root = top.ancestors().find(|dir| dir.join(".git").exists());
        let mut rules = self.read_rules(Rules::default(), root.unwrap_or(&top))?;
        let Some(root) = root else { return Ok(rules) };
        self.repository = Some((root.to_owned(), rules.clone()));
        for dir in steps(root, &top) {
            let view = rules.git.views(&[(dir, true)])?[0];
            rules.git = rules.git.below(view, false);
            if rules.own.ignore(dir, true) || (dir == top && rules.own.ignore_content_of(dir)) {
                rules.own = RuleFiles::default();
            }
            if dir == top {
                rules.git.begin_workdir(dir);
            }
            rules = self.read_rules(rules, dir)?;
        }
        Ok(rules)
    }

    /// Adds the rules that the folder `real` has for its content.
    fn read_rules(&mut self, mut rules: Rules, real: &Path) -> Result<Rules, BlobError> {
        if self.workdir.gitignore {
            rules.git.read(real, &mut self.selection.warnings)?;
        }
        rules.own.read(real, &real.join(".musterignore"))?;
        Ok(rules)
    }

    /// The rules in a folder that is sent. `wish` is that for the folder.
    fn rules_in(
        &mut self,
        real: &Path,
        above: &Rules,
        view: GitView,
        wish: Option<Wish>,
    ) -> Result<Rules, BlobError> {
        let git = above.git.below(view, wish.is_some());
        let are_keys_wanted =
            above.are_keys_wanted || (wish == Some(Wish::SendByName) && has_credentials(real, false));
        self.read_rules(Rules { git, own: above.own.clone(), are_keys_wanted }, real)
    }

    fn add_content(&mut self, name: &Path, real: &Path, rules: &Rules) -> Result<(), BlobError> {
        let (git, all): (Vec<Found>, Vec<Found>) =
            self.list(name, real)?.into_iter().partition(|found| found.real.ends_with(".git"));
        let asked: Vec<(&Path, bool)> = all.iter().map(|found| (&*found.real, found.kind.is_dir())).collect();
        for (found, view) in all.iter().zip(rules.git.views(&asked)?) {
            if matches!(self.scope, Scope::FilesUpTo(max) if self.files > max) {
                return Ok(());
            }
            match self.judge(found, view, rules) {
                // The entry was removed after its folder was read.
                Ok(()) | Err(BlobError::Absent { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        git.first().map_or(Ok(()), |git| self.add_git(git, real, rules))
    }

    /// The entries of a folder that are in the scope, by name.
    fn list(&self, name: &Path, real: &Path) -> Result<Vec<Found>, BlobError> {
        let unreadable = |error| BlobError::file("read", self.place(real))(error);
        let mut all = Vec::new();
        for entry in real.read_dir().map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let name = name.join(entry.file_name());
            if !matches!(self.scope, Scope::Only(only) if !name.starts_with(only) && !only.starts_with(&name))
            {
                all.push(Found { name, real: entry.path(), kind: entry.file_type().map_err(unreadable)? });
            }
        }
        all.sort_unstable_by(|a, b| a.name.as_os_str().cmp(b.name.as_os_str()));
        Ok(all)
    }

    /// The path of an entry, written as the user has written that of the working directory.
    fn place(&self, real: &Path) -> PathBuf {
        if self.workdir.dir.as_os_str() == self.top.as_os_str() {
            return real.to_owned();
        }
        real.strip_prefix(&self.top).map_or_else(|_| real.to_owned(), |below| self.workdir.dir.join(below))
    }

    fn wish(&mut self, found: &Found, rules: &Rules) -> Option<Wish> {
        let of_job = self.selection.patterns.wish(&found.name, found.kind.is_dir());
        of_job.or_else(|| rules.own.deciding(&found.real, found.kind.is_dir()).map(Wish::of))
    }

    fn judge(&mut self, found: &Found, view: GitView, rules: &Rules) -> Result<(), BlobError> {
        let is_dir = found.kind.is_dir();
        let wish = self.wish(found, rules);
        if wish == Some(Wish::SendByName) {
            self.known_secrets.retain(|secret| *secret != found.real);
        } else if found.kind.is_symlink() && has_credentials(&found.real, view.is_tracked) {
            self.found_secrets.extend(target_of(&found.real));
        }
        let mark_check = self.mark_check_for(found, view);
        match verdict(found, view, wish, rules, &self.known_secrets, mark_check) {
            Verdict::Sent => {
                if wish.is_none() && !view.is_tracked {
                    self.name_line_without_effect(found, rules);
                    if mark_check == MarkCheck::Afterwards {
                        self.unchecked.push(self.selection.entries.len());
                    }
                }
                return self.add(found, view, wish, rules);
            }
            Verdict::LeftOut => {}
            Verdict::Withheld(reason) => self.selection.withheld.push(Withheld {
                name: found.name.clone(),
                real: found.real.clone(),
                is_dir,
                reason,
                closed_folders: rules.git.closed_folders(),
                rules: rules.git.files.clone(),
            }),
            Verdict::DataDirectory => {
                let path = self.place(&found.real);
                self.selection.warnings.push(Warning::OwnData { path });
            }
        }
        if is_dir {
            self.selection.patterns.skip(&found.name, &found.real);
        }
        Ok(())
    }

    /// A download that is found afterwards costs a second walk. Most lie at the top, are folders, or are ignored.
    fn mark_check_for(&self, found: &Found, view: GitView) -> MarkCheck {
        let is_below_top = found.name.as_os_str().as_encoded_bytes().contains(&b'/');
        // Such a file becomes one entry, and is not read.
        let is_plain = found.kind.is_file() && !is_build_file(&found.real);
        let can_wait = self.files >= MANY_FILES && is_plain && is_below_top && !view.is_ignored;
        if can_wait { self.mark_check } else { MarkCheck::Now }
    }

    fn name_line_without_effect(&mut self, found: &Found, rules: &Rules) {
        let Some(glob) = rules.git.line_without_effect(&found.real, found.kind.is_dir()) else { return };
        let file = self.place(glob.from().unwrap_or(&found.real));
        let pattern = glob.original().to_owned();
        if self.named_lines.insert((file.clone(), pattern.clone())) {
            let path = self.place(&found.real);
            self.selection.warnings.push(Warning::NotIgnored { path, pattern, file });
        }
    }

    /// Adds an entry that is sent. `rules` are those of the folder that has it.
    fn add(
        &mut self,
        found: &Found,
        view: GitView,
        wish: Option<Wish>,
        rules: &Rules,
    ) -> Result<(), BlobError> {
        if found.kind.is_dir() {
            return self.add_folder(found, view, wish, rules);
        }
        self.selection.has_new_file |= rules.git.is_watched() && !view.is_tracked && !view.is_ignored;
        if found.kind.is_symlink() && self.leads_out(found)? {
            return self.add_target(found, wish);
        }
        if is_build_file(&found.real) && git_dir::names_version_tool(&found.real)? {
            self.versioned.extend(found.real.parent().map(Path::to_owned));
        }
        self.push(found);
        Ok(())
    }

    fn push(&mut self, found: &Found) {
        self.files += u64::from(found.kind.is_file());
        let place = self.place(&found.real);
        self.selection.entries.push(Selected { name: found.name.clone(), place, kind: found.kind });
    }

    fn add_folder(
        &mut self,
        found: &Found,
        view: GitView,
        wish: Option<Wish>,
        above: &Rules,
    ) -> Result<(), BlobError> {
        if above.git.is_submodule(&found.real)
            && found.real.read_dir().is_ok_and(|mut all| all.next().is_none())
        {
            let path = self.place(&found.real);
            self.selection.warnings.push(Warning::Submodule { path });
        }
        let rules = self.rules_in(&found.real, above, view, wish)?;
        self.push(found);
        let count = self.selection.entries.len();
        self.add_content(&found.name, &found.real, &rules)?;
        // Tools mark their caches with a file of the pattern `*`. A clone would not have such a folder.
        let hides_itself = |files: &RuleFiles, name: &str| {
            let file = found.real.join(name);
            files
                .deciding(&file, false)
                .is_some_and(|glob| glob.from() == Some(&file) && !glob.is_whitelist())
        };
        if self.selection.entries.len() == count
            && wish.is_none()
            && (hides_itself(&rules.git.files, ".gitignore") || hides_itself(&rules.own, ".musterignore"))
        {
            self.selection.entries.pop();
        }
        Ok(())
    }

    /// Whether a link is relative and leaves the copy, so that no worker has its target.
    fn leads_out(&self, link: &Found) -> Result<bool, BlobError> {
        let to = std::fs::read_link(&link.real).map_err(BlobError::file("read", &link.real))?;
        let lead = self.selection.root.lead(&stored(&link.name), &stored(&to));
        Ok(to.is_relative() && !matches!(lead, Lead::Inside(_)))
    }

    /// Adds the target of a link in its place. `wish` is that for the link.
    fn add_target(&mut self, link: &Found, wish: Option<Wish>) -> Result<(), BlobError> {
        let path = self.place(&link.real);
        let to = std::fs::read_link(&link.real).map_err(BlobError::file("read", &path))?;
        let refused = |fault| BlobError::LinkOut { path: path.clone(), to: to.clone(), fault };
        let end = link.real.canonicalize().map_err(|_| refused(LinkFault::Broken))?;
        if self.top.starts_with(&end) {
            return Err(refused(LinkFault::Above));
        }
        let Some((root, mut rules)) = self.repository.clone().filter(|(root, _)| end.starts_with(root))
        else {
            return Err(refused(LinkFault::Foreign));
        };
        for real in steps(&root, &end) {
            let kind = real.symlink_metadata().map_err(BlobError::file("read", real))?.file_type();
            let found = Found { name: link.name.clone(), real: real.to_owned(), kind };
            let view = rules.git.views(&[(real, kind.is_dir())])?[0];
            // A pattern for `data` does not name the credentials to which that link leads.
            let is_named = real.file_name() == link.name.file_name();
            let wish = wish.map(|wish| if is_named { wish } else { Wish::Send });
            let wish = wish.or_else(|| rules.own.deciding(real, kind.is_dir()).map(Wish::of));
            if real.ends_with(".git")
                || verdict(&found, view, wish, &rules, &self.known_secrets, MarkCheck::Now) != Verdict::Sent
            {
                return Err(refused(LinkFault::LeftOut));
            }
            if real == end {
                if kind.is_dir() {
                    self.selection.root.copied(&stored(&link.name), end.clone());
                }
                return self.add(&found, view, wish, &rules);
            }
            rules = self.rules_in(real, &rules, view, wish)?;
        }
        Ok(())
    }

    /// Adds the `.git` of the folder `real`, if a build needs it or a pattern names it. The copy is a directory, also
    /// for a worktree and a submodule. Of the original, it only has the parts that a pattern names.
    fn add_git(&mut self, git: &Found, real: &Path, rules: &Rules) -> Result<(), BlobError> {
        let Some(git_dir) = GitDir::of(real)? else {
            self.wish(git, rules);
            return Ok(());
        };
        let kind = git_dir.common.metadata().map_err(BlobError::file("read", &git_dir.common))?.file_type();
        let wish = self.wish(&Found { kind, ..git.clone() }, rules);
        let depth = real.components().count();
        let builds: Vec<PathBuf> = self.versioned.extract_if(.., |dir| dir.starts_with(real)).collect();
        let is_needed = builds.iter().any(|dir| dir.components().count() <= depth + BUILD_DEPTH_MAX);
        if wish == Some(Wish::LeaveOut) || !(is_needed || wish == Some(Wish::SendByName)) {
            return Ok(());
        }
        let resolved = |path: &Path| path.canonicalize().map_err(BlobError::file("read", path));
        self.push(&Found { name: git.name.clone(), real: resolved(&git_dir.common)?, kind });
        let extent = if wish == Some(Wish::SendByName) { Extent::Whole } else { Extent::Version };
        if extent == Extent::Version {
            let path = self.place(&git.real);
            self.selection.warnings.push(Warning::History { path });
        }
        let shallow = git_dir.common.join("shallow");
        self.selection.histories.push(History {
            name: git.name.clone(),
            root: real.to_owned(),
            shallow,
            extent,
        });
        for (part, place) in git_dir.parts()? {
            let name = git.name.join(&part);
            let is_dir = place.is_dir();
            let of_job = self.selection.patterns.wish(&name, is_dir);
            let wish = of_job.or_else(|| rules.own.deciding(&git.real.join(&part), is_dir).map(Wish::of));
            if wish == Some(Wish::SendByName) && !git_dir::is_produced(&part) {
                self.add_unfiltered(&name, &resolved(&place)?)?;
            }
        }
        Ok(())
    }

    fn add_unfiltered(&mut self, name: &Path, real: &Path) -> Result<(), BlobError> {
        for entry in WalkDir::new(real) {
            let entry = entry.map_err(|error| BlobError::file("read", real)(error.into()))?;
            let below = entry.path().strip_prefix(real).expect("the walk begins there");
            let name = name.iter().chain(below).collect();
            self.push(&Found { name, kind: entry.file_type(), real: entry.into_path() });
        }
        Ok(())
    }
}

fn is_build_file(real: &Path) -> bool {
    real.file_name().is_some_and(|name| BUILD_FILES.iter().any(|file| name == *file))
}

/// `secrets`: the targets of links such as `.env`. They count as credentials unless git tracks them.
fn verdict(
    found: &Found,
    view: GitView,
    wish: Option<Wish>,
    rules: &Rules,
    secrets: &[PathBuf],
    mark_check: MarkCheck,
) -> Verdict {
    if wish == Some(Wish::LeaveOut) || found.real.ends_with(OWN_DATA) {
        return Verdict::LeftOut;
    }
    let is_dir = found.kind.is_dir();
    let is_overruled = wish.is_some() && rules.git.closed_folders() == 0;
    let is_ignored = view.is_ignored && !view.is_tracked && !is_overruled;
    if is_dir && is_data_directory(&found.real) {
        return if is_ignored { Verdict::LeftOut } else { Verdict::DataDirectory };
    }
    let is_secret = !view.is_tracked && secrets.iter().any(|secret| found.real.starts_with(secret));
    let is_chosen = view.is_tracked || rules.are_keys_wanted;
    let private = Private::of(&found.real, is_dir, is_chosen).or(is_secret.then_some(Private::Notable));
    let private = private.filter(|_| wish != Some(Wish::SendByName));
    let is_download = || mark_check == MarkCheck::Now && downloads::is_download(&found.real);
    match private {
        Some(Private::Usual) => Verdict::LeftOut,
        Some(Private::Notable) if is_dir && is_ignored => Verdict::LeftOut,
        Some(Private::Notable) => Verdict::Withheld(Reason::Private),
        None if wish.is_none() && !view.is_tracked && is_download() => {
            if downloads::has_default_name(&found.real) {
                Verdict::LeftOut
            } else {
                Verdict::Withheld(Reason::Download)
            }
        }
        None if is_ignored => Verdict::Withheld(Reason::Git),
        None => Verdict::Sent,
    }
}

/// The paths from the first one below `from` down to `to`.
fn steps<'a>(from: &Path, to: &'a Path) -> Vec<&'a Path> {
    let mut steps: Vec<&Path> = to.ancestors().take_while(|dir| *dir != from).collect();
    steps.reverse();
    steps
}
