//! The entries that stay on this machine whatever git says: credentials, environments, and Muster's own data.

use super::git_dir;
use std::path::Path;

/// Name of Muster's data directory.
pub(super) const OWN_DATA: &str = ".muster";
/// Files that identify other data directories: of `muster dev`, a coordinator and a worker.
const OWN_FILES: [[&str; 2]; 3] =
    [["member/member.toml", "workers"], ["member.toml", "state"], ["worker.toml", "journal"]];
/// Where common programs keep their credentials, and where the client has its tokens.
const CREDENTIALS: [&str; 9] = [
    ".aws",
    ".azure",
    ".git-credentials",
    ".gnupg",
    ".netrc",
    ".pgpass",
    ".pypirc",
    ".ssh",
    "muster/contexts.toml",
];
/// Entries that mark a folder with any name as an environment.
const ENVIRONMENT_MARKS: [&str; 2] = ["pyvenv.cfg", "conda-meta"];
/// Words in the name of a file of variables that has no real values.
const EXAMPLE_WORDS: [&str; 6] = ["example", "examples", "sample", "template", "tmpl", "dist"];

/// Why an entry stays behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Private {
    /// Credentials, or an environment with a name that a folder of code could have. The user is told.
    Notable,
    /// What each project has and no task needs. Compiled files would change the hash of the code with each local run.
    Usual,
}

impl Private {
    /// `real` is an absolute path.
    pub fn of(real: &Path, is_dir: bool, is_tracked: bool) -> Option<Self> {
        let name = real.file_name()?.to_string_lossy();
        let has_credentials = !is_tracked && CREDENTIALS.iter().any(|end| real.ends_with(end));
        if has_credentials || has_variables(&name, is_tracked) || git_dir::is_private_part(real) {
            return Some(Self::Notable);
        }
        let has_usual_name = matches!(&*name, ".venv" | "venv" | ".direnv" | "__pycache__");
        // A package can be called `venv` too.
        if has_usual_name && !is_tracked && !real.join("__init__.py").exists() {
            return Some(Self::Usual);
        }
        (is_dir && is_environment(real)).then_some(Self::Notable)
    }
}

/// Whether a folder is a virtual environment, or one of conda.
#[must_use]
pub fn is_environment(dir: &Path) -> bool {
    ENVIRONMENT_MARKS.iter().any(|mark| dir.join(mark).exists())
}

/// Whether a daemon keeps its data in this folder, with the credentials of its cluster.
pub(super) fn is_data_directory(dir: &Path) -> bool {
    OWN_FILES.iter().any(|files| files.iter().all(|file| dir.join(file).exists()))
}

/// Whether this is `.env` or a variant of it. Projects also commit plain settings as `NAME.env`.
fn has_variables(name: &str, is_tracked: bool) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
    let is_dot_env =
        name.starts_with(".env") && matches!(words.clone().nth(1), Some("env" | "envs" | "envrc"));
    let is_variant =
        is_dot_env || (!is_tracked && Path::new(&name).extension().is_some_and(|end| end == "env"));
    is_variant && !words.any(|word| EXAMPLE_WORDS.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_programs_are_private_unless_git_tracks_them() {
        let is_private = |path: &str, is_tracked| Private::of(Path::new(path), false, is_tracked).is_some();
        for path in ["/p/.netrc", "/p/deploy/.ssh", "/p/.config/muster/contexts.toml"] {
            assert_eq!([is_private(path, false), is_private(path, true)], [true, false], "{path}");
        }
        assert!(!is_private("/p/contexts.toml", false) && !is_private("/p/my.ssh", false));
    }

    #[test]
    fn env_variants_are_private_apart_from_examples() {
        for name in
            [".env", ".ENV", ".env.local", ".env-prod", ".env2", ".env~", ".envrc", ".envrc.local", ".envs"]
        {
            assert!(has_variables(name, true), "{name}");
        }
        for name in [".env.example", ".env.local.sample", "example.env", ".envoy.yaml", "env.py", "env"] {
            assert!(!has_variables(name, false), "{name}");
        }
        assert_eq!([false, true].map(|is_tracked| has_variables("prod.env", is_tracked)), [true, false]);
    }
}
