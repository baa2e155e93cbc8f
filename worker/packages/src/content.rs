//! Finds the files of a workdir on which an environment depends. The code of an editable project is not
//! among them, because each task imports it from its own workdir.
//!
//! Out of scope: errors in requirements, which the resolver explains better.

use super::lock::{UnlockedPart, removed, unlocked, unlocked_of_script, unlocked_parts, with_sources_of};
use muster_model::jobs::packages::Kind;
use muster_model::values::text_file;
use muster_portable::indexes::in_uv_settings;
use muster_portable::project::{Project, at, texts};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use toml::Value;
use walkdir::{DirEntry, WalkDir};

/// Maximum size of a file that is parsed.
const TEXT_MAX: u64 = 32 << 20;
/// Words in the settings of a project whose editable install compiles or copies code.
const COMPILES: &str = "ext_modules ext-modules cffi_modules rust_extensions maturin scikit_build skbuild \
                        mesonpy script-files force-include hooks.custom";
/// Words in the settings of a project that takes its version from git.
const ASKS_GIT: &str = "setuptools_scm setuptools-scm use_scm_version hatch-vcs versioneer versioningit \
                        dynamic-versioning git-versioning \"scm\"";
const NO_PROJECT: &str = "it has no [project] table; name a uv.lock or a requirements.txt";

/// What a build needs to know about its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    pub digest: String,
    /// For `build.sh`. `package`: the project itself is installed. `compiled`: all of the workdir counts.
    /// `index`: the files name their main index. `uv`: pip would install something else. `indexes`: they
    /// name further ones. `clones`: they have `-e git+`. `poetry`: Poetry builds, and with `only-poetry` nothing
    /// else can. `dynamic`: a build backend may read any file. `git`: it asks git for the version.
    /// `own-index`: settings of uv name an index for all packages. `locked`: a script has a lock file.
    pub traits: BTreeSet<&'static str>,
    /// The Python that a script requires.
    pub python: String,
    /// The indexes of a script as a `uv.toml`, because `uv pip install` does not read them.
    pub script_settings: String,
    /// Those of a project or a script, for pip, or the text of a conda file.
    pub dependencies: String,
    /// The variables that the files use as `${NAME}`.
    pub variables: BTreeSet<String>,
    /// The `variables` of a conda file.
    pub for_task: Vec<(String, String)>,
    pub project: Project,
    /// The folder of the workdir in which the installer runs, if the folder in which the task starts decides that.
    pub folder: String,
    pub unlocked: Vec<UnlockedPart>,
}

/// How a path counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Requirements,
    Editable,
    Whole,
}

#[derive(Default)]
struct Scan {
    top: PathBuf,
    /// The directory in which the resolver runs.
    start: PathBuf,
    open: Vec<(Role, PathBuf)>,
    hashes: BTreeMap<PathBuf, [u8; 32]>,
    content: Content,
}

impl Content {
    /// Reads `file` in a copy of the workdir that no task can change, for a task that starts in the folder
    /// `task_start`. The error is for users.
    pub fn of(workdir: &Path, task_start: &str, file: &str, kind: Kind) -> Result<Self, String> {
        let top = workdir.canonicalize().map_err(|error| error.to_string())?;
        let path = top.join(file);
        let dir = path.parent().unwrap_or(&top).to_owned();
        let task_start = top.join(task_start);
        let start = match kind {
            Kind::Requirements if path.starts_with(&task_start) => task_start.clone(),
            Kind::Requirements => top.clone(),
            _ => dir.clone(),
        };
        let mut scan = Scan { top: top.clone(), start, ..Scan::default() };
        let text = scan.text(&path).ok_or("the workdir has no such file; check `ignore` and `gitignore`")?;
        let mut project =
            Project::of(file, kind, |name| scan.peek(&dir.join(name))).map_err(|why| why.to_string())?;
        match kind {
            Kind::Requirements => scan.requirements(&text, &dir),
            // micromamba builds an empty environment, and the task would use the programs of the machine.
            Kind::Conda if !text.lines().any(starts_dependencies) => {
                return Err("it has no `dependencies:`; name the file of a conda environment".to_owned());
            }
            Kind::Conda => {
                scan.requirements(text.split_once("pip:").unwrap_or_default().1, &dir);
                scan.content.for_task = conda_variables(&text)?;
                scan.content.dependencies = text;
            }
            Kind::Script => {
                // Only the metadata counts, not the code.
                let text =
                    inline(&text).ok_or("it has no `# /// script` block; `uv add --script` adds one")?;
                scan.hashes.clear();
                scan.hashes.insert(path, blake3::hash(text.as_bytes()).into());
                let script = parse(&text)?;
                scan.content.python = texts(script.get("requires-python")).concat();
                scan.content.dependencies = texts(script.get("dependencies")).join("\n");
                scan.metadata(&script, &dir);
                scan.content.script_settings = index_settings(&script);
                if let Some(lock) = scan.text(&top.join(format!("{file}.lock"))) {
                    let lock = parse(&lock).map_err(|why| format!("{file}.lock is invalid: {why}"))?;
                    if let Some(line) = unlocked_of_script(&script, &lock) {
                        return Err(format!(
                            "{file}.lock {}; run `uv lock --script {file}`",
                            line.fault(file)
                        ));
                    }
                    scan.note("uv", true);
                    scan.note("locked", true);
                    scan.sources(&lock, &dir);
                }
            }
            Kind::Project | Kind::Poetry => scan.main_project(&dir, kind, &project)?,
            Kind::Lock => {
                scan.note("uv", true);
                let lock = parse(&text)?;
                project = project.locked_for(&task_start, &dir, &|path| scan.peek(path));
                scan.start.extend(&project.member);
                project.warnings.extend(scan.check_lock(&lock, &dir)?);
                scan.sources(&lock, &dir);
            }
        }
        if scan.start != *(if kind == Kind::Requirements { &top } else { &dir }) {
            let folder = scan.start.strip_prefix(&top).unwrap_or(&scan.start).to_string_lossy().into_owned();
            scan.hashes.insert(scan.start.clone(), blake3::hash(folder.as_bytes()).into());
            scan.content.folder = folder;
        }
        let lowest = if project.member.is_some() { scan.start.clone() } else { dir };
        for above in lowest.ancestors().take_while(|above| above.starts_with(&top)) {
            scan.text(&above.join(".python-version"));
            if let Some(settings) = scan.table(&above.join("uv.toml")) {
                scan.uv_settings(&settings, above);
            }
            if kind.has_project() {
                scan.open.push((Role::Editable, above.to_owned()));
            } else {
                // uv reads its settings there for all files.
                let table = scan.table(&above.join("pyproject.toml"));
                let is_read = kind != Kind::Conda && scan.start.starts_with(above);
                let uv = table.as_ref().and_then(|it| at(it, "tool.uv"));
                if let Some(uv) = uv.filter(|uv| is_read && !in_uv_settings(uv).is_empty()) {
                    scan.uv_settings(uv, above);
                }
            }
        }
        Ok(Self { project, ..scan.finish() })
    }
}

impl Scan {
    fn finish(mut self) -> Content {
        let mut seen = BTreeSet::new();
        while let Some((role, path)) = self.open.pop() {
            let Some(path) = self.inside(&path).filter(|path| seen.insert((role, path.clone()))) else {
                continue;
            };
            match role {
                Role::Requirements => {
                    let text = self.text(&path).unwrap_or_default();
                    self.requirements(&text, path.parent().unwrap_or(&path));
                }
                Role::Editable => self.project(&path),
                Role::Whole => self.whole(&path),
            }
        }
        let mut all = blake3::Hasher::new();
        for (path, hash) in &self.hashes {
            let name = path.strip_prefix(&self.top).unwrap_or(path).as_os_str();
            all.update(name.as_encoded_bytes()).update(b"\0").update(hash);
        }
        Content { digest: all.finalize().to_string(), ..self.content }
    }

    /// The `pyproject.toml` whose dependencies are installed.
    fn main_project(&mut self, dir: &Path, kind: Kind, project: &Project) -> Result<(), String> {
        let table =
            parse(&self.text(&dir.join("pyproject.toml")).ok_or("the workdir has no pyproject.toml")?)?;
        self.content.dependencies = texts(at(&table, "project.dependencies")).join("\n");
        let has_backend = table.get("build-system").is_some() || dir.join("setup.py").exists();
        let mode = at(&table, "tool.poetry.package-mode").and_then(Value::as_bool);
        let can_build = mode.unwrap_or(has_backend || dir.join("setup.cfg").exists());
        let is_standard = table.get("project").is_some() || can_build;
        if project.is_poetry {
            self.text(&dir.join("poetry.toml"));
            if let Some(lock) = self.table(&dir.join("poetry.lock")) {
                self.sources(&lock, dir);
            }
            self.note("poetry", true);
            self.note("only-poetry", kind == Kind::Poetry || project.has_sources || !is_standard);
        } else if !is_standard {
            return Err(NO_PROJECT.to_owned());
        }
        let is_package = at(&table, "tool.uv.package").and_then(Value::as_bool).or(mode);
        self.note("package", is_package.unwrap_or(has_backend));
        Ok(())
    }

    /// Returns the warnings. What the lock file has in addition does not stop a task.
    fn check_lock(&mut self, lock: &Value, dir: &Path) -> Result<Vec<String>, String> {
        let root = self.peek(&dir.join("pyproject.toml")).and_then(|text| parse(&text).ok());
        let mut warnings = Vec::new();
        for entry in lock.get("package").and_then(Value::as_array).into_iter().flatten() {
            for path in texts(at(entry, "source.editable").or(at(entry, "source.virtual"))) {
                let Some(project) = self.table(&dir.join(path).join("pyproject.toml")) else { continue };
                let project = with_sources_of(root.as_ref(), project);
                let file = format!("{path}/pyproject.toml");
                if let Some(line) = unlocked(&project, entry) {
                    return Err(format!("it {}; run `uv lock`", line.fault(&file)));
                }
                warnings.extend(removed(&project, entry).map(|what| {
                    format!(
                        "uv.lock still has {what}, which {file} does not name, so the task can get other \
                         packages; run `uv lock`"
                    )
                }));
                if dir.join(path) == self.start {
                    self.content.unlocked = unlocked_parts(&project, entry);
                }
            }
        }
        Ok(warnings)
    }

    fn note(&mut self, name: &'static str, holds: bool) {
        self.content.traits.extend(holds.then_some(name));
    }

    /// The agent may be root, so it follows no link out of the workdir.
    fn inside(&self, path: &Path) -> Option<PathBuf> {
        path.canonicalize().ok().filter(|real| real.starts_with(&self.top))
    }

    fn hash(&mut self, file: &Path) -> Option<()> {
        let hash = blake3::Hasher::new().update_reader(File::open(file).ok()?).ok()?.finalize();
        self.hashes.insert(file.to_owned(), hash.into());
        Some(())
    }

    /// Adds a file, and returns its text.
    fn text(&mut self, path: &Path) -> Option<String> {
        self.hash(&self.inside(path)?)?;
        self.peek(path)
    }

    /// The text of a file on which the environment does not depend.
    fn peek(&self, path: &Path) -> Option<String> {
        let mut bytes = Vec::new();
        File::open(self.inside(path)?).ok()?.take(TEXT_MAX).read_to_end(&mut bytes).ok()?;
        Some(text_file::searchable(&bytes).into_owned())
    }

    fn table(&mut self, path: &Path) -> Option<Value> {
        parse(&self.text(path)?).ok()
    }

    fn whole(&mut self, path: &Path) {
        self.open.push((Role::Editable, path.to_owned()));
        for entry in walk(path, usize::MAX) {
            if entry.file_type().is_file() {
                self.hash(entry.path());
            } else if entry.path_is_symlink() {
                self.open.push((Role::Whole, entry.into_path()));
            }
        }
    }

    /// Lines of requirements in a file in `dir`, also as the items of a list in YAML.
    fn requirements(&mut self, text: &str, dir: &Path) {
        let names = text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.to_owned()));
        self.content.variables.extend(names);
        for line in text.replace("\\\n", " ").lines() {
            let line = line.trim().trim_start_matches("- ").trim_matches(['"', '\'']);
            let (option, value) = match line.as_bytes() {
                [b'-', b'-', ..] => line.split_once([' ', '=']).unwrap_or_default(),
                [b'-', ..] => line.split_at_checked(2).unwrap_or_default(),
                _ => ("", line),
            };
            self.note("clones", matches!(option, "-e" | "--editable") && value.contains("git+"));
            self.note("indexes", option == "--extra-index-url");
            let value = value.split(['#', ';']).next().unwrap_or_default();
            let value = value.split_once('@').map_or(value, |(_, place)| place);
            let value = value.split('[').next().and_then(|it| it.split(" --").next()).unwrap_or_default();
            let value = value.trim().trim_matches(['"', '\'']);
            let value = value.rsplit_once("}/").map_or(value, |(_, rest)| rest);
            let path = value.trim_start_matches("file:").trim_start_matches("//");
            self.note("index", matches!(option, "-i" | "--index-url"));
            let role = match option {
                "-r" | "-c" | "--requirement" | "--constraint" => Role::Requirements,
                "-e" | "--editable" => Role::Editable,
                // The name of a package can also be that of a folder.
                _ if path.is_empty() || (option.is_empty() && !line.contains(['/', '.', '@'])) => continue,
                _ => Role::Whole,
            };
            self.open.extend([(role, dir.join(path)), (role, self.start.join(path))]);
        }
    }

    fn project(&mut self, dir: &Path) {
        let files = ["pyproject.toml", "setup.py", "setup.cfg"].map(|name| self.text(&dir.join(name)));
        let mentions =
            |words: &str| files.iter().flatten().any(|text| words.split(' ').any(|it| text.contains(it)));
        if mentions(COMPILES) || mentions("[tool.poetry.build]") {
            self.compiled();
        }
        self.note("dynamic", files[1].is_some() || mentions("dynamic file: attr: hooks backend-path"));
        if mentions(ASKS_GIT) {
            self.note("git", true);
            let state = ["HEAD", "packed-refs", "refs/heads", "refs/tags"];
            for above in dir.ancestors().take_while(|above| above.starts_with(&self.top)) {
                self.open.extend(state.map(|name| (Role::Whole, above.join(".git").join(name))));
            }
        }
        if let Some(project) = files[0].as_deref().and_then(|text| parse(text).ok()) {
            self.metadata(&project, dir);
        }
        for entry in walk(dir, 3) {
            let name = entry.path().strip_prefix(dir).unwrap_or(dir).to_string_lossy().into_owned();
            if files[1].is_some() && name.starts_with("requirements") {
                self.open.push((Role::Requirements, entry.into_path()));
            } else if entry.depth() == 2 && entry.file_name() == "__init__.py" {
                // An editable install can have a list of the packages at the top.
                self.hashes.entry(entry.into_path()).or_default();
            }
        }
    }

    fn compiled(&mut self) {
        self.note("compiled", true);
        self.open.push((Role::Whole, self.top.clone()));
    }

    /// The table of a project or a script.
    fn metadata(&mut self, table: &Value, dir: &Path) {
        let listed = at(table, "project.dependencies").or(table.get("dependencies"));
        self.requirements(&texts(listed).join("\n"), dir);
        for file in texts(at(table, "tool.setuptools.dynamic.dependencies.file")) {
            self.open.push((Role::Requirements, dir.join(file)));
        }
        if let Some(uv) = at(table, "tool.uv") {
            self.uv_settings(uv, dir);
        }
        if let Some(poetry) = at(table, "tool.poetry") {
            self.sources(poetry, dir);
        }
    }

    fn uv_settings(&mut self, uv: &Value, dir: &Path) {
        // pip would take a package with the same name from its own index.
        let keys =
            ["sources", "index", "index-url", "extra-index-url", "pip.index-url", "pip.extra-index-url"];
        self.note("uv", keys.iter().any(|key| at(uv, key).is_some()));
        self.note("own-index", !in_uv_settings(uv).is_empty());
        self.sources(uv, dir);
    }

    /// The local paths in the settings of uv or Poetry, or in a lock file.
    fn sources(&mut self, value: &Value, dir: &Path) {
        for item in value.as_array().into_iter().flatten() {
            self.sources(item, dir);
        }
        let editable = value.get("editable").or(value.get("develop")).and_then(Value::as_bool);
        for (key, inner) in value.as_table().into_iter().flatten() {
            self.note("index", key == "index-url" || (key == "default" && inner.as_bool() == Some(true)));
            // Poetry locks an editable package as `develop = true` and `source.url`.
            if key == "source" && editable == Some(true) {
                self.open
                    .extend(texts(inner.get("url")).into_iter().map(|path| (Role::Editable, dir.join(path))));
                continue;
            }
            // These name files of the project itself.
            if matches!(key.as_str(), "include" | "exclude" | "packages") {
                continue;
            }
            self.sources(inner, dir);
            let local = texts(Some(inner)).into_iter().filter(|text| !text.contains("://"));
            let paths = local.map(|text| dir.join(text));
            match (key.as_str(), editable) {
                ("editable" | "virtual", _) | ("path", Some(true)) => {
                    self.open.extend(paths.map(|path| (Role::Editable, path)));
                }
                ("path" | "directory" | "registry" | "find-links" | "url", _) => {
                    self.open.extend(paths.map(|path| (Role::Whole, path)));
                }
                ("workspace", Some(false)) => self.compiled(),
                ("members", _) => {
                    let projects = walk(dir, 5).filter(|entry| entry.file_name() == "pyproject.toml");
                    self.open.extend(projects.map(|entry| (Role::Editable, entry.path().with_file_name(""))));
                }
                _ => {}
            }
        }
    }
}

fn index_settings(script: &Value) -> String {
    let keys = ["index", "index-url", "extra-index-url", "index-strategy"];
    let setting = |key: &str| Some((key.to_owned(), at(script, "tool.uv")?.get(key)?.clone()));
    keys.into_iter().filter_map(setting).collect::<toml::Table>().to_string()
}

fn starts_dependencies(line: &str) -> bool {
    line.split('#').next().unwrap_or_default().replace(['"', '\'', ' '], "").contains("dependencies:")
}

fn walk(dir: &Path, depth: usize) -> impl Iterator<Item = DirEntry> {
    let counts = |entry: &DirEntry| !matches!(entry.file_name().to_str(), Some(".git" | "__pycache__"));
    WalkDir::new(dir).max_depth(depth).into_iter().filter_entry(counts).flatten()
}

fn parse(text: &str) -> Result<Value, String> {
    toml::from_str::<toml::Table>(text).map(Value::Table).map_err(|error| error.to_string())
}

fn conda_variables(text: &str) -> Result<Vec<(String, String)>, String> {
    #[derive(serde::Deserialize)]
    struct File {
        variables: Option<BTreeMap<String, Option<String>>>,
    }
    if !text.lines().any(|line| line.starts_with("variables")) {
        return Ok(Vec::new());
    }
    let file: File = serde_saphyr::from_str(text).map_err(|error| format!("invalid `variables`: {error}"))?;
    Ok(file.variables.into_iter().flatten().map(|(name, value)| (name, value.unwrap_or_default())).collect())
}

/// The metadata of a script, without its comment signs.
fn inline(script: &str) -> Option<String> {
    let mut lines = script.lines().map(str::trim_end);
    lines.find(|line| *line == "# /// script")?;
    let block = lines.take_while(|line| *line != "# ///").map_while(|line| line.strip_prefix('#'));
    Some(block.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: [&str; 4] = ["base.txt", "lib/code.py", "train.py", "wheels/a.whl"];

    fn digest(file: &str, text: &str, changed: &str) -> String {
        let top = tempfile::tempdir().unwrap();
        let others = OTHERS.map(|name| (name, if name == changed { "b" } else { "a" }));
        for (name, text) in others.into_iter().chain([(file, text)]) {
            std::fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(top.path().join(name), text).unwrap();
        }
        Content::of(top.path(), "", file, Kind::of(file).unwrap()).unwrap().digest
    }

    #[test]
    fn packages_depend_on_what_is_installed_as_a_copy() {
        for (file, text, expected) in [
            ("r.txt", "lib\n# ./lib\n-e .\n--no-index\n-r r.txt", ""),
            ("r.txt", "-r base.txt # more\n--find-links=wheels", "base.txt wheels/a.whl"),
            ("r.txt", "./lib[x] ; os_name == 'posix'\na @ file:wheels/a.whl", "lib/code.py wheels/a.whl"),
            ("e.yml", "dependencies:\n  - pip:\n    - -r base.txt", "base.txt"),
            (
                "uv.lock",
                "package = [{source = {editable = '.'}}, {source = {directory = 'lib'}}]",
                "lib/code.py",
            ),
            ("pyproject.toml", "project = {}\ntool.uv.sources.lib = {path = 'lib', editable = true}", ""),
            ("pyproject.toml", "project = {}\ntool.uv.sources.lib = {path = 'lib'}", "lib/code.py"),
            (
                "pyproject.toml",
                "project = {}\ntool.maturin = {}",
                "base.txt lib/code.py train.py wheels/a.whl",
            ),
        ] {
            let counts = |name: &&str| digest(file, text, name) != digest(file, text, "");
            assert_eq!(OTHERS.into_iter().filter(counts).collect::<Vec<_>>().join(" "), expected, "{text}");
        }
    }

    #[test]
    fn packages_are_installed_in_the_member_or_beside_the_list_where_the_task_starts() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(top.path().join("app/src")).unwrap();
        for (name, text) in [
            ("pyproject.toml", "tool.uv.workspace.members = ['app']"),
            ("uv.lock", ""),
            ("r.txt", ""),
            ("app/r.txt", ""),
            ("app/pyproject.toml", "project.optional-dependencies.gpu = []"),
        ] {
            std::fs::write(top.path().join(name), text).unwrap();
        }
        let of =
            |start: &str, file: &str| Content::of(top.path(), start, file, Kind::of(file).unwrap()).unwrap();
        for (start, file, folder) in [
            ("", "uv.lock", ""),
            ("app/src", "uv.lock", "app"),
            ("app", "r.txt", ""),
            ("app", "app/r.txt", "app"),
        ] {
            assert_eq!(of(start, file).folder, folder, "{start} {file}");
        }
        assert_ne!(of("", "uv.lock").digest, of("app", "uv.lock").digest);
        assert_eq!(of("app", "uv.lock").project.extras, Some(["gpu".to_owned()].into()));
    }

    #[test]
    fn packages_of_a_script_do_not_depend_on_its_code() {
        let of = |name: &str, code: &str| {
            digest("s.py", &format!("# /// script\n# dependencies = ['{name}']\n# ///\n{code}"), "")
        };
        assert_eq!(of("a", "1"), of("a", "2"));
        assert_ne!(of("a", "1"), of("b", "1"));
    }

    #[test]
    fn packages_use_the_index_of_a_project_and_the_lock_of_a_script() {
        let top = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| std::fs::write(top.path().join(file), text).unwrap();
        let of = |file: &str| Content::of(top.path(), "", file, Kind::of(file).unwrap());
        write("r.txt", "a");
        write("pyproject.toml", "tool.uv.index = [{url = 'http://b', default = true}]");
        assert!(of("r.txt").unwrap().traits.contains("index"));
        write("s.py", "# /// script\n# dependencies = ['a']\n# tool.uv.index = [{url = 'http://c'}]\n# ///");
        assert!(of("s.py").unwrap().script_settings.contains("http://c"));
        write("s.py.lock", "manifest.requirements = [{name = 'a'}]");
        assert!(of("s.py").unwrap().traits.contains("locked"));
        write("s.py.lock", "manifest.requirements = []");
        assert!(of("s.py").unwrap_err().contains("uv lock --script"));
    }

    #[test]
    fn packages_file_without_a_list_is_refused() {
        let top = tempfile::tempdir().unwrap();
        let of = |file: &str, text: &str| {
            std::fs::write(top.path().join(file), text).unwrap();
            Content::of(top.path(), "", file, Kind::of(file).unwrap())
        };
        let poetry = "build-system = {}\ntool.poetry.package-mode = false";
        assert!(of("e.yml", "# dependencies:\ndependences: [jq]").is_err());
        for text in ["[tool.ruff]", poetry] {
            assert_eq!(of("pyproject.toml", text).unwrap_err(), NO_PROJECT);
        }
        assert!(of("pyproject.toml", &format!("{poetry}\n[project]")).unwrap().traits.is_empty());
    }
}
