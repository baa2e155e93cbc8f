//! The list of packages that `muster init` and `muster run --here` choose for a project, and what its build needs
//! although git may ignore it. `muster_blobs` selects the files.

use super::place::Place;
use super::project::Project;
use muster_blobs::{Workdir, escaped, has_version_from_git};
use muster_model::jobs::packages::{Kind, sending_pattern};
use std::path::Path;

/// The value of `--packages` and `--keep` that switches the choice of `--here` off.
pub const NONE: &str = "none";
const PYTHON_VERSION: &str = ".python-version";

/// What the user has said about the files of a project.
#[derive(Debug, Clone, Copy)]
pub struct Wishes<'a> {
    /// The Python file that the job starts, which may list its own packages.
    pub script: Option<&'a str>,
    /// The list of packages, or [`NONE`].
    pub packages: Option<&'a str>,
    /// Patterns for the root.
    pub ignore: &'a [String],
    pub gitignore: bool,
}

/// The files of a project are sent without those that git ignores, and with these settings.
#[derive(Debug, Default)]
pub struct Shipping {
    /// The file that lists the packages, relative to the root.
    pub packages: Option<String>,
    /// All files that could, the best one first.
    pub lists: Vec<String>,
    /// The patterns that precede those of the user.
    pub ignore: Vec<String>,
    /// What differs from this machine.
    pub notes: Vec<String>,
}

impl Shipping {
    pub fn of(place: &Place, wishes: Wishes<'_>) -> Self {
        let mut this = Self { ignore: start_patterns(place, wishes.gitignore), ..Self::default() };
        if wishes.packages == Some(NONE) {
            return this;
        }
        let root = Project::of(&place.root);
        let inline = wishes.script.and_then(|script| place.file_named(script));
        let inline = inline.filter(|script| root.text(script).contains("# /// script"));
        let patterns = [&this.ignore[..], wishes.ignore].concat();
        let files =
            Workdir { dir: &place.root, ignore: &patterns, gitignore: wishes.gitignore, times: false };
        this.lists =
            inline.into_iter().chain(lists(place)).filter(|list| can_be_sent(list, &files)).collect();
        let named = wishes.packages.map(|name| place.file_named(name).unwrap_or_else(|| name.to_owned()));
        let Some(chosen) = named.or_else(|| this.lists.first().cloned()) else { return this };
        this.add_for_build(place, &chosen);
        if !chosen.contains('/') && root.lacks_itself(&chosen) {
            this.notes.push(format!(
                "{chosen} does not install the project in src; if the task imports it, add `-e .`"
            ));
        }
        let is_unread = |name: &&String| matches!(Kind::of(name), Some(Kind::Conda | Kind::Requirements));
        if let (None, Some(other)) = (wishes.packages, this.lists.iter().skip(1).find(is_unread))
            && !root.text(&chosen).contains(other)
        {
            this.notes.push(format!(
                "the task gets the packages of {chosen}; if you use {other}, name it in `packages` or with --packages"
            ));
        }
        Self { packages: Some(chosen), ..this }
    }

    fn add_for_build(&mut self, place: &Place, list: &str) {
        let project = place.root.join(&place.project);
        let has_git =
            project.ancestors().any(|dir| dir.starts_with(&place.root) && dir.join(".git").exists());
        if Kind::of(list) != Some(Kind::Script) && has_version_from_git(&project) && !has_git {
            let note = "the build asks git for the version, but this folder has no .git to ship; send the top folder of \
                        a clone, or give the project a fixed version";
            self.notes.push(note.to_owned());
        }
        // Libraries often keep their version of Python out of git.
        for file in place.project.ancestors().map(|dir| dir.join(PYTHON_VERSION)) {
            let ships = |gitignore| {
                let files = Workdir { dir: &place.root, ignore: &self.ignore, gitignore, times: false };
                files.ships(&file).is_ok_and(|ships| ships)
            };
            if place.root.join(&file).is_file() && !ships(true) && ships(false) {
                self.ignore.push(format!("!/{}", escaped(&file)));
            }
        }
    }
}

/// The files that can be `packages`, the best one first: what `uv run` uses, and then those in the folder of the start.
fn lists(place: &Place) -> Vec<String> {
    let in_folder = |folder: &Path| {
        let names = Project::of(&place.root.join(folder)).lists();
        names.into_iter().map(|name| folder.join(name).to_string_lossy().into_owned()).collect::<Vec<_>>()
    };
    let mut all = Vec::new();
    if let Some(workspace) = &place.workspace {
        let files = [workspace.join("uv.lock"), place.project.join("pyproject.toml")];
        let files = files.iter().filter(|file| place.root.join(file).is_file());
        all.extend(files.map(|file| file.to_string_lossy().into_owned()));
    }
    let mut folders = [&*place.project, &*place.start, Path::new("")];
    if !Project::of(&place.root.join(&place.project)).declares_packages() {
        folders.swap(0, 1);
    }
    for list in folders.into_iter().flat_map(in_folder) {
        if !all.contains(&list) {
            all.push(list);
        }
    }
    all
}

/// Whether the job gets a list of packages if it names it. That overrules git, and not the user's own patterns.
fn can_be_sent(list: &str, files: &Workdir<'_>) -> bool {
    // Shipping reports an error of the selection.
    let ships = |files: Workdir<'_>, file: &Path| files.ships(file).unwrap_or(true);
    let named: Vec<String> = sending_pattern(list).into_iter().chain(files.ignore.iter().cloned()).collect();
    let named = Workdir { ignore: &named, ..*files };
    let project = Path::new(list).with_file_name("pyproject.toml");
    let needs_project = Kind::of(list).is_some_and(Kind::has_project) && files.dir.join(&project).is_file();
    ships(Workdir { gitignore: false, ..*files }, Path::new(list))
        && ships(named, Path::new(list))
        && (!needs_project || ships(named, &project))
}

/// The patterns that send the folder of the start, and nothing beside it, if the rules of the root ignore it as a whole.
fn start_patterns(place: &Place, gitignore: bool) -> Vec<String> {
    let mut patterns = Vec::new();
    let mut folder = std::path::PathBuf::new();
    for name in &place.start {
        folder.push(name);
        let files = Workdir { dir: &place.root, ignore: &patterns, gitignore, times: false };
        if files.ships(&folder).is_ok_and(|ships| !ships) {
            patterns.push(format!("!/{}/", escaped(&folder)));
            patterns.extend((folder != place.start).then(|| format!("/{}/*", escaped(&folder))));
        }
    }
    if place.start_text().is_some() {
        let files = Workdir { dir: &place.root, ignore: &patterns, gitignore, times: false };
        let alone = Workdir { dir: &place.root.join(&place.start), ignore: &[], ..files };
        let has_files =
            |files: Workdir<'_>, folder: &Path| files.first_shipped_in(folder).is_ok_and(|it| it.is_some());
        if !has_files(files, &place.start) && has_files(alone, Path::new("")) {
            patterns.push(format!("!/{}/*", escaped(&place.start)));
        }
    }
    patterns
}

/// A valid name of a job that resembles that of a folder or a script.
pub fn job_name(like: &str) -> String {
    let words = like.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    let start = if name.starts_with(char::is_alphabetic) { "" } else { "job-" };
    format!("{start}{name:.40}").trim_end_matches('-').to_owned()
}
