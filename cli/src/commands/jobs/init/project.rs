//! Guesses the command and the file of packages of a project from its files. It executes none of them.

use muster_model::jobs::packages::Kind;
use muster_model::values::text_file;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Lock files, which are more exact than the other lists.
const LOCKS: [&str; 4] = ["uv.lock", "poetry.lock", "pdm.lock", "pixi.lock"];
const CONDA: [&str; 4] = ["environment.yml", "environment.yaml", "conda.yaml", "conda.yml"];
/// Lists in folders, for a project that has none at the top.
const NESTED_LISTS: [&str; 3] = ["src/requirements.txt", "requirements/base.txt", "requirements.in"];
/// Folders that often have the main script.
const FOLDERS: [&str; 2] = ["src", "scripts"];
/// Beginnings of the names of scripts that build or test a project.
const ASIDE: [&str; 9] =
    [".", "_", "setup.", "conftest.", "test_", "noxfile.", "versioneer.", "build.", "hatch_build."];
/// Number of bytes that are searched in a file.
const READ_MAX: u64 = 1 << 20;

/// The folder of a project.
#[derive(Debug)]
pub(super) struct Project<'a> {
    pub dir: &'a Path,
    /// Empty without a readable `pyproject.toml`.
    pyproject: toml::Table,
}

/// What starts the project.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Python(String),
    /// A module of a package, which may import its neighbours.
    Module(String),
    Shell(String),
    /// A program that the installation of the project creates.
    Installed(String),
}

/// How likely an entry starts the training, the most likely one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Likelihood {
    TrainScript,
    TrainProgram,
    MainScript,
    TrainShell,
    NamedForTraining,
    Program,
    RunShell,
    GuardedModule,
    GuardedScript,
    OtherScript,
}

impl<'a> Project<'a> {
    pub fn of(dir: &'a Path) -> Self {
        // The build reports an invalid file.
        let pyproject = toml::from_str(&text_of(&dir.join("pyproject.toml"))).unwrap_or_default();
        Self { dir, pyproject }
    }

    /// The beginning of a file. Empty if there is none.
    pub fn text(&self, name: &str) -> String {
        text_of(&self.dir.join(name))
    }

    pub fn has(&self, name: &str) -> bool {
        self.dir.join(name).is_file()
    }

    fn setting(&self, path: &str) -> Option<&toml::Value> {
        let mut keys = path.split('.');
        let first = self.pyproject.get(keys.next()?)?;
        keys.try_fold(first, |table, key| table.get(key))
    }

    fn has_dependencies(&self) -> bool {
        let dynamic = self.setting("project.dynamic").and_then(toml::Value::as_array);
        let is_dynamic =
            dynamic.is_some_and(|all| all.iter().any(|key| key.as_str() == Some("dependencies")));
        self.setting("project.dependencies").is_some() || is_dynamic || self.setting("tool.poetry").is_some()
    }

    /// Whether `uv run` installs a package in `src` that `requirements.txt` would not. That list then mostly has the
    /// tools of its developers.
    fn needs_installation(&self) -> bool {
        let is_package = self.setting("project").is_some() && self.setting("build-system").is_some();
        let has_conda = CONDA.iter().any(|name| self.has(name));
        is_package && !has_conda && self.has("requirements.txt") && self.lacks_itself("requirements.txt")
    }

    /// Whether it has a lock file, or its packages are those of `pyproject.toml`.
    pub fn declares_packages(&self) -> bool {
        self.has_dependencies() || self.needs_installation() || LOCKS.iter().any(|name| self.has(name))
    }

    /// The files that can be `packages`, the best one first.
    pub fn lists(&self) -> Vec<&'static str> {
        let is_of_poetry = self.setting("tool.poetry").is_some();
        // Many projects have a `pyproject.toml` only for the settings of tools, or list their packages elsewhere.
        let is_project = self.setting("project").is_some() || is_of_poetry;
        let has_packages = self.has_dependencies() || self.needs_installation();
        let is_built = self.setting("build-system").is_some();
        let includes = |name: &&str| self.text(name).contains("requirements.txt");
        let mut all: Vec<&str> = LOCKS.to_vec();
        all.extend(has_packages.then_some("pyproject.toml"));
        all.extend(CONDA.into_iter().filter(includes));
        all.push("requirements.txt");
        all.extend(CONDA.into_iter().filter(|name| !includes(name)));
        all.extend(NESTED_LISTS);
        all.extend((!has_packages && (is_project || is_built)).then_some("pyproject.toml"));
        all.retain(|name| self.has(name) && Kind::of(name).is_some());
        all
    }

    /// Whether the modules of the project can only be imported after an installation that `packages` lacks.
    pub fn lacks_itself(&self, packages: &str) -> bool {
        let is_package = self.has("setup.py") || self.setting("build-system").is_some();
        let is_own = |line: &str| {
            let path = line.split_whitespace().last().unwrap_or_default().trim_matches(['"', '\'']);
            matches!(path, "." | "./" | "-e.") || path.starts_with(".[")
        };
        let is_list = matches!(Kind::of(packages), Some(Kind::Requirements | Kind::Conda));
        is_list && is_package && self.dir.join("src").is_dir() && !self.text(packages).lines().any(is_own)
    }

    /// The most likely entry. `packages` decides whether the project itself is installed.
    pub fn entry(&self, packages: Option<&str>) -> Option<Entry> {
        let is_installed = packages.is_some_and(|name| name == "pyproject.toml" || LOCKS.contains(&name));
        let tables = ["project.scripts", "tool.poetry.scripts"].map(|path| self.setting(path)?.as_table());
        let programs = tables.into_iter().flatten().flat_map(toml::Table::keys).filter(|_| is_installed);
        let programs = programs.map(|name| {
            let likelihood =
                if name.contains("train") { Likelihood::TrainProgram } else { Likelihood::Program };
            ((likelihood, 0, name.clone()), Entry::Installed(name.clone()))
        });
        let scripts = std::iter::once("").chain(FOLDERS).flat_map(|folder| self.scripts_in(folder));
        let scripts = scripts.filter_map(|path| {
            let order = (self.likelihood(&path)?, path.matches('/').count(), path.clone());
            let is_python = Path::new(&path).extension().is_some_and(|end| end == "py");
            Some((order, if is_python { Entry::Python(path) } else { Entry::Shell(path) }))
        });
        let modules = self.modules().into_iter().map(|name| {
            let rank = usize::from(!name.contains(".train"));
            ((Likelihood::GuardedModule, rank, name.clone()), Entry::Module(name))
        });
        programs.chain(scripts).chain(modules).min_by(|a, b| a.0.cmp(&b.0)).map(|(_, entry)| entry)
    }

    /// The modules in folders at the top that have a usual name and a `__main__` guard, as in `pkg.train`.
    fn modules(&self) -> Vec<String> {
        let entries = self.dir.read_dir().into_iter().flatten().flatten();
        let folders = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let folders = folders.filter(|name| name.chars().all(|c| c.is_alphanumeric() || c == '_'));
        let mut all = Vec::new();
        for folder in folders.filter(|name| !matches!(name.as_str(), "test" | "tests")) {
            let is_guarded = |stem: &&str| self.text(&format!("{folder}/{stem}.py")).contains("__main__");
            let stems = ["train", "main", "run"].into_iter().filter(is_guarded);
            all.extend(stems.map(|stem| format!("{folder}.{stem}")));
        }
        all
    }

    /// The names in these tables of `pyproject.toml`.
    pub fn names_in(&self, tables: [&str; 2]) -> Vec<&str> {
        let tables = tables.map(|path| self.setting(path)?.as_table());
        tables.into_iter().flatten().flat_map(toml::Table::keys).map(String::as_str).collect()
    }

    /// All files of requirements, such as `requirements-dev.txt` and `requirements/train.txt`.
    pub fn requirements(&self) -> Vec<String> {
        let mut all = [self.scripts_in(""), self.scripts_in("requirements")].concat();
        all.retain(|name| {
            name.contains("requirements") && matches!(Kind::of(name), Some(Kind::Requirements))
        });
        all.sort();
        all
    }

    fn scripts_in(&self, folder: &str) -> Vec<String> {
        let entries = self.dir.join(folder).read_dir().into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let names = names.filter(|name| !ASIDE.iter().any(|start| name.starts_with(start)));
        let paths = names.map(|name| if folder.is_empty() { name } else { format!("{folder}/{name}") });
        paths.filter(|path| self.has(path)).collect()
    }

    /// `None` if the file does not start the project.
    fn likelihood(&self, path: &str) -> Option<Likelihood> {
        let (stem, end) = path.rsplit('/').next()?.rsplit_once('.')?;
        Some(match (stem, end) {
            // A script at the top often calls the one in a folder with its arguments.
            ("train", "py") if path.contains('/') => Likelihood::TrainShell,
            ("main" | "run", "py") if path.contains('/') => Likelihood::RunShell,
            ("train", "py") => Likelihood::TrainScript,
            ("main" | "run", "py") => Likelihood::MainScript,
            // Such a script builds or starts a container.
            (_, "sh") if ["docker ", "podman "].iter().any(|tool| self.text(path).contains(tool)) => {
                return None;
            }
            ("train", "sh") => Likelihood::TrainShell,
            (_, "py") if stem.starts_with("train") && stem != "trainer" => Likelihood::NamedForTraining,
            ("run", "sh") => Likelihood::RunShell,
            _ if path.contains('/') => return None,
            (_, "py") if self.text(path).contains("__main__") => Likelihood::GuardedScript,
            (_, "py" | "sh") => Likelihood::OtherScript,
            _ => return None,
        })
    }
}

fn text_of(path: &Path) -> String {
    let mut bytes = Vec::new();
    // To open a named pipe would wait for its writer.
    if path.is_file() {
        let _ = File::open(path).and_then(|file| file.take(READ_MAX).read_to_end(&mut bytes));
    }
    text_file::searchable(&bytes).into_owned()
}
