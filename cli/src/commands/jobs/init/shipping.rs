//! The patterns of `ignore` in a first job file: what a worker must not get, and what it needs although git
//! may ignore it.

use super::project::Project;

/// What a worker does not need. A pattern that matches nothing would give a warning.
const LOCAL: [&str; 3] = [".venv", "venv", ".env"];
/// Files that describe a build, and words in them which show that it asks git for the version.
const BUILD_FILES: [&str; 3] = ["pyproject.toml", "setup.py", "setup.cfg"];
const VERSION_TOOLS: [&str; 12] = [
    "setuptools-scm",
    "scm-version",
    "hatch-vcs",
    "flit-scm",
    "versioneer",
    "versioningit",
    "dynamic-versioning",
    "git-versioning",
    "dunamai",
    "pbr",
    "\"scm\"",
    "git describe",
];
/// Parts of `.git` that a build does not need, and that can have addresses with passwords, or large files.
const PRIVATE: [&str; 7] = ["config", "config.worktree", "FETCH_HEAD", "logs", "hooks", "modules", "lfs"];

#[derive(Debug, Default)]
pub(super) struct Shipping {
    pub ignore: Vec<String>,
    pub has_git: bool,
    /// What differs from this machine.
    pub notes: Vec<String>,
}

impl Shipping {
    /// `needed` are the files that the job names.
    pub fn of(project: &Project<'_>, needed: &[&str], is_built: bool) -> Self {
        let exists = |name: &str| project.dir.join(name).exists();
        let needs_git = is_built && BUILD_FILES.iter().any(|name| names_version_tool(&project.text(name)));
        let mut this = Self { has_git: needs_git && project.dir.join(".git").is_dir(), ..Self::default() };
        if this.has_git {
            // Patterns such as `*.idx` in `.gitignore` would apply to these files too.
            this.ignore.push("!/.git".to_owned());
            this.ignore.push("!/.git/**".to_owned());
            // Also the parts that git creates later.
            this.ignore.extend(PRIVATE.map(|name| format!(".git/{name}")));
        } else {
            this.ignore.extend(exists(".git").then(|| ".git".to_owned()));
        }
        if needs_git && !this.has_git {
            let note = "the build asks git for the version, but this folder has no directory .git to ship; use a \
                        full clone, or give the project a fixed version";
            this.notes.push(note.to_owned());
        }
        this.ignore.extend(LOCAL.into_iter().filter(|name| exists(name)).map(str::to_owned));
        if project.has(".env") {
            let note =
                "tasks do not get .env, which often has passwords; pass its values with `env` and `secrets`";
            this.notes.push(note.to_owned());
        }
        // Libraries often keep their lock file and their version of Python out of git.
        let rules = project.text(".gitignore");
        let is_ignored = |name: &&str| rules.lines().any(|line| line.trim().trim_start_matches('/') == *name);
        let locks = needed.iter().copied().filter(|name| name.rsplit('.').next() == Some("lock"));
        let python = [".python-version"].into_iter().filter(|name| project.has(name)).filter(is_ignored);
        this.ignore.extend(locks.chain(python).map(|name| format!("!/{name}")));
        this
    }
}

fn names_version_tool(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace('_', "-").replace('\'', "\"");
    VERSION_TOOLS.iter().any(|tool| text.contains(tool))
}
