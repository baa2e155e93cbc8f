//! What a Python project offers besides the file that `packages` names: its extras and groups, and the lock
//! files and indexes of other tools. Clients check this before a submission, and workers before a build.

use crate::indexes::{address, is_pypi};
use crate::workspace::Member;
use muster_model::jobs::packages::{Kind, Selection, export_command, normal_name};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use toml::Value;

/// Why the packages of a file cannot be those that the project has on its owner's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub message: String,
    pub hint: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.message, self.hint)
    }
}

/// The project in the directory of a file with packages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Project {
    /// `None` if only the project's build backend knows them.
    pub extras: Option<BTreeSet<String>>,
    pub groups: BTreeSet<String>,
    /// The groups that its tool installs without an option.
    pub default_groups: BTreeSet<String>,
    /// Extras and groups of which uv installs at most one.
    conflicts: Vec<Selection>,
    pub is_poetry: bool,
    /// Whether Poetry takes packages from an index of the project.
    pub has_sources: bool,
    /// The files that the build does not read.
    pub warnings: Vec<String>,
    /// The member of the workspace that is installed, relative to the lock file.
    pub member: Option<PathBuf>,
}

impl Project {
    /// `read` returns the text of a file in the directory of `file`.
    ///
    /// # Errors
    /// The build would take the packages of a private index from the public one.
    pub fn of(file: &str, kind: Kind, mut read: impl FnMut(&str) -> Option<String>) -> Result<Self, Refusal> {
        if kind == Kind::Script {
            return Ok(Self::default());
        }
        // The resolver explains a syntax error.
        let mut table = |name: &str| {
            Value::Table(read(name).and_then(|text| toml::from_str(&text).ok()).unwrap_or_default())
        };
        let project = table("pyproject.toml");
        let of_pdm = table("pdm.toml");
        let of_pixi = at(&project, "tool.pixi").cloned().unwrap_or_else(|| table("pixi.toml"));
        let locks = ["uv.lock", "poetry.lock", "pdm.lock", "pixi.lock", "Pipfile.lock"];
        let mut unread: Vec<&str> = locks.into_iter().filter(|name| read(name).is_some()).collect();
        let has = |keys: &str| at(&project, keys).is_some();
        let has_sources = list(at(&project, "tool.poetry.source")).any(|it| it.get("url").is_some());
        let uses_poetry =
            ["dependencies", "group", "source"].iter().any(|it| has(&format!("tool.poetry.{it}")));
        let is_poetry = kind == Kind::Poetry
            || (kind == Kind::Project && (uses_poetry || unread.contains(&"poetry.lock")));
        let own = read(file.rsplit('/').next().unwrap_or(file)).unwrap_or_default();
        if kind == Kind::Project || installs_project(kind, &own) {
            // The settings of the user can have the address of a source without one.
            let is_public = |source: &Value| source.get("url").and_then(Value::as_str).is_some_and(is_pypi);
            let has_pdm_sources = !list(at(&project, "tool.pdm.source")).all(is_public);
            let private = [
                ("poetry.lock", "[[tool.poetry.source]]", has_sources && !is_poetry),
                ("pdm.lock", "the sources of PDM", has_pdm_sources || of_pdm.get("pypi").is_some()),
                ("pixi.lock", "the indexes of pixi", names_index(&of_pixi)),
            ];
            if let Some((lock, what, _)) = private.into_iter().find(|(_, _, holds)| *holds) {
                return Err(Refusal {
                    message: format!(
                        "a build of {file} does not read {what}, and would take packages with the same names \
                         from the public index"
                    ),
                    hint: next_step(lock),
                });
            }
        }
        let is_lost = |url: &&str| !is_pypi(url) && !own.contains(address(url));
        if kind == Kind::Conda && pixi_indexes(&of_pixi).iter().any(is_lost) {
            return Err(Refusal {
                message: format!(
                    "{file} lacks an index that the manifest of pixi names, so a build would take packages \
                     with the same names from the public index"
                ),
                hint: "add `--index-url URL` to its `pip` list, or name each such package as `NAME @ URL`"
                    .to_owned(),
            });
        }
        unread.retain(|lock| match *lock {
            "uv.lock" if kind == Kind::Lock => false,
            "poetry.lock" if is_poetry => false,
            "pixi.lock" if kind == Kind::Conda => false,
            _ => kind != Kind::Requirements || !is_export(&own),
        });
        let warning = |what: &str, lock: &str| {
            format!(
                "a build of {file} does not read {what}, so the task can get other packages; {}",
                next_step(lock)
            )
        };
        let mut warnings: Vec<String> = unread.iter().map(|lock| warning(lock, lock)).collect();
        let settings = [
            ("pixi.lock", "the dependencies of pixi", of_pixi.as_table().is_some_and(|it| !it.is_empty())),
            ("pdm.lock", "[tool.pdm]", has_pdm_group_for_tasks(&project) || has("tool.pdm.resolution")),
        ];
        for (lock, what, holds) in settings {
            if holds && matches!(kind, Kind::Project | Kind::Lock) && !unread.contains(&lock) {
                warnings.push(warning(what, lock));
            }
        }
        Ok(Self { is_poetry, has_sources, warnings, ..Self::parts(&project, is_poetry) })
    }

    /// What `uv sync` installs in the folder `start` from the lock file in `dir`: in a member of its workspace, that
    /// member with its own extras and groups.
    #[must_use]
    pub fn locked_for(self, start: &Path, dir: &Path, read: &impl Fn(&Path) -> Option<String>) -> Self {
        let Some(member) = Member::at(start, read).filter(|member| member.root == dir) else { return self };
        let mut own = Self::parts(&member.project, false);
        own.groups.extend(self.groups);
        Self { warnings: self.warnings, member: member.dir.strip_prefix(dir).ok().map(Path::to_owned), ..own }
    }

    /// The extras and groups of a `pyproject.toml`.
    fn parts(project: &Value, is_poetry: bool) -> Self {
        let mut extras = keys(project, "project.optional-dependencies");
        extras.extend(keys(project, "tool.setuptools.dynamic.optional-dependencies"));
        extras.extend(keys(project, "tool.poetry.extras"));
        let is_dynamic = texts(at(project, "project.dynamic")).contains(&"optional-dependencies");
        let is_known = is_poetry || !extras.is_empty() || (project.get("project").is_some() && !is_dynamic);
        let mut groups = keys(project, "dependency-groups");
        let old_dev = if is_poetry { "tool.poetry.dev-dependencies" } else { "tool.uv.dev-dependencies" };
        groups.extend(at(project, old_dev).map(|_| "dev".to_owned()));
        let default_groups = if is_poetry {
            groups.extend(keys(project, "tool.poetry.group"));
            let all = at(project, "tool.poetry.group").and_then(Value::as_table).into_iter().flatten();
            let optional = all.filter(|(_, it)| it.get("optional").and_then(Value::as_bool) == Some(true));
            &groups - &optional.map(|(name, _)| normal_name(name)).collect::<BTreeSet<_>>()
        } else {
            match at(project, "tool.uv.default-groups") {
                Some(Value::String(_)) => groups.clone(),
                Some(named) => texts(Some(named)).into_iter().map(normal_name).collect(),
                None => groups.iter().filter(|name| *name == "dev").cloned().collect(),
            }
        };
        let conflict = |set: &Value| {
            let names =
                |key: &str| list(Some(set)).filter_map(|it| it.get(key)?.as_str()).collect::<Vec<_>>();
            Selection::new(names("extra"), names("group"))
        };
        let conflicts = list(at(project, "tool.uv.conflicts")).map(conflict).collect();
        Self { extras: is_known.then_some(extras), groups, default_groups, conflicts, ..Self::default() }
    }

    /// # Errors
    /// The project lacks one of these extras or groups.
    pub fn check(&self, selection: &Selection) -> Result<(), Refusal> {
        let parts = [
            ("extra", &selection.extras, self.extras.as_ref()),
            ("group", &selection.groups, Some(&self.groups)),
        ];
        for (noun, wanted, known) in parts {
            let Some(known) = known else { continue };
            let Some(name) = wanted.iter().find(|name| !known.contains(*name)) else { continue };
            let hint = if known.is_empty() {
                format!("it defines no {noun}s")
            } else {
                format!("its {noun}s are {}", known.iter().cloned().collect::<Vec<_>>().join(", "))
            };
            return Err(Refusal { message: format!("pyproject.toml has no {noun} {name:?}"), hint });
        }
        Ok(())
    }

    /// Adds the default groups, except those that conflict with the selection.
    #[must_use]
    pub fn with_defaults(&self, selection: &Selection) -> Selection {
        let is_touched = |set: &&Selection| {
            set.extras.iter().any(|name| selection.extras.contains(name))
                || set.groups.iter().any(|name| selection.groups.contains(name))
        };
        let is_free =
            |name: &&String| !self.conflicts.iter().filter(is_touched).any(|set| set.groups.contains(*name));
        Selection::new(&selection.extras, self.default_groups.iter().filter(is_free).chain(&selection.groups))
    }
}

fn next_step(lock: &str) -> String {
    match export_command(lock) {
        Some(command) => format!("run `{command}`, and name that file in `packages`"),
        None if lock == "poetry.lock" => {
            "name poetry.lock in `packages`, or a file from `poetry export`".to_owned()
        }
        None => format!("name {lock} in `packages`"),
    }
}

fn lines(requirements: &str) -> impl Iterator<Item = &str> {
    requirements.lines().map(|line| line.trim().trim_start_matches("- ")).filter(|line| !line.is_empty())
}

/// Whether requirements leave the dependencies of their project to an index that they do not name.
fn installs_project(kind: Kind, text: &str) -> bool {
    let is_project = |line: &str| {
        let path = line.trim_start_matches("--editable").trim_start_matches("-e").trim_start();
        matches!(path.split(['[', ' ']).next(), Some("." | "./"))
    };
    let has_index = lines(text).any(|line| line.starts_with("-i") || line.contains("index-url"));
    matches!(kind, Kind::Requirements | Kind::Conda) && !has_index && lines(text).any(is_project)
}

/// Whether requirements have only exact versions, as the export of a lock file does.
fn is_export(text: &str) -> bool {
    let mut named = lines(text).filter(|line| line.starts_with(char::is_alphanumeric)).peekable();
    named.peek().is_some() && named.all(|line| line.contains("==") || line.contains('@'))
}

fn names_index(of_pixi: &Value) -> bool {
    let mut entries = of_pixi.as_table().into_iter().flatten();
    entries.any(|(key, value)| match key.as_str() {
        "index" | "index-url" | "extra-index-urls" => {
            !texts(Some(value)).into_iter().all(is_pypi) || names_index(value)
        }
        // A task can have such a name too.
        "tasks" if value.get("index").and_then(Value::as_str).is_some_and(|it| !it.contains("://")) => false,
        _ => names_index(value),
    })
}

fn pixi_indexes(of_pixi: &Value) -> Vec<&str> {
    let mut found = Vec::new();
    for (key, value) in of_pixi.as_table().into_iter().flatten() {
        if matches!(key.as_str(), "index" | "index-url" | "extra-index-urls") {
            // A task or a dependency can have such a name too.
            found.extend(texts(Some(value)).into_iter().filter(|it| it.contains("://")));
        }
        found.extend(pixi_indexes(value));
    }
    found
}

fn list(value: Option<&Value>) -> impl Iterator<Item = &Value> {
    value.and_then(Value::as_array).into_iter().flatten()
}

fn keys(table: &Value, path: &str) -> BTreeSet<String> {
    at(table, path)
        .and_then(Value::as_table)
        .into_iter()
        .flatten()
        .map(|(name, _)| normal_name(name))
        .collect()
}

/// The value at keys with dots between them.
#[must_use]
pub fn at<'a>(table: &'a Value, keys: &str) -> Option<&'a Value> {
    keys.split('.').try_fold(table, |value, key| value.get(key))
}

/// One text, or those of a list.
#[must_use]
pub fn texts(value: Option<&Value>) -> Vec<&str> {
    list(value).chain(value).filter_map(Value::as_str).collect()
}

/// Whether PDM installs a group that a task may need. Those for tests, linters and manuals make no difference to it.
fn has_pdm_group_for_tasks(project: &Value) -> bool {
    const OF_DEVELOPERS: [&str; 7] = ["dev", "test", "lint", "doc", "typ", "format", "tox"];
    let is_of_developers = |group: &str| OF_DEVELOPERS.iter().any(|start| group.starts_with(start));
    keys(project, "tool.pdm.dev-dependencies").iter().any(|group| !is_of_developers(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(file: &str, files: &[(&str, &str)]) -> Result<Project, Refusal> {
        let read = |name: &str| files.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        Project::of(file, Kind::of(file).unwrap(), read)
    }

    #[test]
    fn project_with_a_private_index_is_refused_unless_its_tool_builds() {
        let poetry = ("pyproject.toml", "tool.poetry.source = [{name = 'a', url = 'b'}]");
        assert!(of("pyproject.toml", &[poetry]).unwrap().is_poetry);
        assert!(of("r.txt", &[poetry, ("r.txt", "-e .[a]")]).is_err());
        assert!(of("r.txt", &[poetry, ("r.txt", "--index-url b\n-e .")]).is_ok());
        for (text, command) in [
            ("tool.pdm.source = [{url = 'b'}]", "pdm export"),
            ("tool.pixi.feature.a.pypi-options.index-url = 'b'", "pixi workspace export"),
        ] {
            assert!(of("pyproject.toml", &[("pyproject.toml", text)]).unwrap_err().hint.contains(command));
        }
    }

    #[test]
    fn project_with_only_the_public_index_is_not_refused() {
        for (text, is_accepted) in [
            ("tool.pdm.source = [{url = 'https://pypi.org/simple'}]", true),
            ("tool.pdm.source = [{url = 'https://pypi.org/simple'}, {name = 'own'}]", false),
            ("tool.pixi.pypi-options.index-url = 'https://pypi.org/simple'", true),
            ("tool.pixi.pypi-options.extra-index-urls = ['https://pypi.org/simple', 'https://b']", false),
            ("tool.pixi.tasks.index = 'python index.py'", true),
        ] {
            assert_eq!(of("pyproject.toml", &[("pyproject.toml", text)]).is_ok(), is_accepted, "{text}");
        }
    }

    #[test]
    fn conda_file_without_an_index_of_pixi_is_refused() {
        let pixi = ("pixi.toml", "pypi-dependencies.a = {index = 'https://b/simple/'}");
        assert!(of("e.yml", &[pixi, ("e.yml", "- a==1")]).is_err());
        assert!(of("e.yml", &[pixi, ("e.yml", "- --index-url https://b/simple\n- a==1")]).is_ok());
    }

    #[test]
    fn project_names_each_lock_file_that_is_not_read() {
        for (file, text, lock, count) in [
            ("pyproject.toml", "", "pdm.lock", 1),
            ("pyproject.toml", "", "uv.lock", 1),
            ("pyproject.toml", "", "poetry.lock", 0),
            ("pyproject.toml", "tool.pixi.dependencies.a = '*'", "pixi.lock", 1),
            ("pyproject.toml", "tool.pixi.dependencies.a = '*'", "none", 1),
            (
                "pyproject.toml",
                "tool.pdm = {version.source = 'scm', dev-dependencies.test = ['a']}",
                "none",
                0,
            ),
            ("pyproject.toml", "tool.pdm.dev-dependencies = {test = ['a'], train = ['b']}", "none", 1),
            ("pyproject.toml", "tool.pdm.resolution.overrides.a = '1'", "none", 1),
            ("r.txt", "a>=1", "poetry.lock", 1),
            ("r.txt", "# exported\na==1 \\\n  --hash=b", "poetry.lock", 0),
        ] {
            assert_eq!(of(file, &[(file, text), (lock, "")]).unwrap().warnings.len(), count, "{text} {lock}");
        }
    }

    #[test]
    fn project_lists_its_choices_and_drops_a_conflicting_default_group() {
        let text = "project.optional-dependencies = {A_b = [], c = []}\n\
                    dependency-groups = {dev = [], cpu = [], gpu = []}\n\
                    tool.uv = {default-groups = ['dev', 'cpu'], conflicts = [[{group = 'cpu'}, {group = 'gpu'}]]}";
        let project = of("uv.lock", &[("pyproject.toml", text)]).unwrap();
        assert_eq!(project.check(&Selection::new(["x"], ["gpu"])).unwrap_err().hint, "its extras are a-b, c");
        let chosen = Selection::new(["a.B"], ["gpu"]);
        assert_eq!(project.check(&chosen), Ok(()));
        assert_eq!(project.with_defaults(&chosen).groups, ["dev", "gpu"]);
    }
}
