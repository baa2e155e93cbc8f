//! The list of packages that `muster init` and `muster run --here` choose for a project, and what its build needs
//! although git may ignore it. `muster_blobs` selects the files.

use super::project::Project;
use muster_blobs::{Workdir, has_version_from_git};
use muster_model::jobs::packages::Kind;
use std::path::Path;

const PYTHON_VERSION: &str = ".python-version";

/// The files of a project are sent without those that git ignores, and with these settings.
#[derive(Debug, Default)]
pub struct Shipping {
    /// The file that lists the packages.
    pub packages: Option<String>,
    pub ignore: Vec<String>,
    /// What differs from this machine.
    pub notes: Vec<String>,
}

impl Shipping {
    /// `script` is the Python file that the job starts, which may list its own packages. `named` is the list that
    /// the user has chosen.
    pub fn of(dir: &Path, script: Option<&str>, named: Option<&str>) -> Self {
        let project = Project::of(dir);
        let lists = project.lists();
        let inline = script.filter(|script| project.text(script).contains("# /// script"));
        let packages = named.or(inline).or(lists.first().copied());
        let is_built = packages.is_some_and(|name| Kind::of(name) != Some(Kind::Script));
        let mut this = Self::of_files(&project, is_built);
        this.packages = packages.map(str::to_owned);
        let Some(chosen) = packages else { return this };
        if project.lacks_itself(chosen) {
            this.notes.push(format!(
                "{chosen} does not install the project in src; if the task imports it, add `-e .`"
            ));
        }
        let is_unread = |name: &&&str| matches!(Kind::of(name), Some(Kind::Conda | Kind::Requirements));
        if let (None, Some(other)) = (named, lists.iter().skip(1).find(is_unread))
            && !project.text(chosen).contains(other)
        {
            this.notes.push(format!(
                "the task gets the packages of {chosen}; if you use {other}, name it in `packages` or with --packages"
            ));
        }
        this
    }

    fn of_files(project: &Project<'_>, is_built: bool) -> Self {
        let mut this = Self::default();
        if is_built && has_version_from_git(project.dir) && !project.dir.join(".git").exists() {
            let note = "the build asks git for the version, but this folder has no .git to ship; send the top folder of \
                        a clone, or give the project a fixed version";
            this.notes.push(note.to_owned());
        }
        // Libraries often keep their version of Python out of git.
        let ships = |gitignore| {
            let files = Workdir { dir: project.dir, ignore: &[], gitignore, times: false };
            files.ships(Path::new(PYTHON_VERSION)).is_ok_and(|ships| ships)
        };
        if project.has(PYTHON_VERSION) && !ships(true) && ships(false) {
            this.ignore.push(format!("!/{PYTHON_VERSION}"));
        }
        this
    }
}

/// A valid name of a job that resembles that of a folder or a script.
pub fn job_name(like: &str) -> String {
    let words = like.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    let start = if name.starts_with(char::is_alphabetic) { "" } else { "job-" };
    format!("{start}{name:.40}").trim_end_matches('-').to_owned()
}
