//! Finds the project of a folder, and the workspace of a project, by the rules of uv.
//!
//! Each function gets a `read` that returns the text of a file, because a worker must not leave its workdir.

use crate::project::{at, texts};
use globset::GlobBuilder;
use muster_model::jobs::packages::normal_name;
use std::path::{Path, PathBuf};
use toml::Value;

/// A project of a workspace, other than the one at its root.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub dir: PathBuf,
    /// The folder of the workspace, which has the lock file.
    pub root: PathBuf,
    pub(crate) project: Value,
    workspace: Value,
}

/// The `pyproject.toml` files of a folder and of those above it, the nearest one first. The resolver explains a
/// syntax error.
fn projects<'a>(
    dir: &'a Path,
    read: &'a impl Fn(&Path) -> Option<String>,
) -> impl Iterator<Item = (&'a Path, Value)> {
    dir.ancestors().filter_map(move |above| {
        let text = read(&above.join("pyproject.toml"))?;
        Some((above, Value::Table(toml::from_str(&text).unwrap_or_default())))
    })
}

/// The folder of the project that `uv run` uses in `dir`. `None` if the nearest `pyproject.toml` only has the
/// settings of tools.
pub fn project_of(dir: &Path, read: &impl Fn(&Path) -> Option<String>) -> Option<PathBuf> {
    let (found, table) = projects(dir, read).next()?;
    let is_project =
        ["project", "tool.uv.workspace", "tool.poetry"].iter().any(|keys| at(&table, keys).is_some());
    (is_project || read(&found.join("uv.lock")).is_some()).then(|| found.to_owned())
}

impl Member {
    /// The member in which `dir` lies.
    pub fn at(dir: &Path, read: &impl Fn(&Path) -> Option<String>) -> Option<Self> {
        let is_project = |table: &Value| table.get("project").is_some();
        let is_workspace = |table: &Value| at(table, "tool.uv.workspace").is_some();
        let mut all = projects(dir, read);
        let (own, project) = all.next().filter(|(_, table)| is_project(table) && !is_workspace(table))?;
        // A project inside of another one, such as an example, stands alone.
        let (root, workspace) = all.find(|(_, table)| is_project(table) || is_workspace(table))?;
        let path = own.strip_prefix(root).ok()?;
        let lists =
            |keys: &str| texts(at(&workspace, keys)).into_iter().any(|pattern| matches(pattern, path));
        if !lists("tool.uv.workspace.members") || lists("tool.uv.workspace.exclude") {
            return None;
        }
        Some(Self { dir: own.to_owned(), root: root.to_owned(), project, workspace })
    }

    /// A dependency that the workspace provides. Without the workspace, an installer would ask an index for it.
    #[must_use]
    pub fn dependency_from_workspace(&self) -> Option<String> {
        let optional = ["project.optional-dependencies", "dependency-groups"].into_iter();
        let lists =
            optional.filter_map(|keys| at(&self.project, keys)?.as_table()).flat_map(toml::Table::values);
        let all = lists.chain(at(&self.project, "project.dependencies")).flat_map(|list| texts(Some(list)));
        let mut names = all.map(name_in);
        names.find(|name| match source_of(&self.project, name) {
            Some(own) => own.get("workspace").is_some(),
            None => source_of(&self.workspace, name).is_some(),
        })
    }
}

/// The name of the package in a requirement.
fn name_in(requirement: &str) -> String {
    let name = requirement.trim().split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c)).next();
    normal_name(name.unwrap_or_default())
}

/// A package that a project takes from a relative path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathDependency {
    /// The folder of the project, followed by the path as it is written.
    pub path: PathBuf,
    /// Whether each installation needs it, and not only one with an extra or a group.
    pub is_required: bool,
}

/// The relative paths from which uv or Poetry take packages for the project in `dir`.
pub fn path_dependencies(dir: &Path, read: &impl Fn(&Path) -> Option<String>) -> Vec<PathDependency> {
    let text = read(&dir.join("pyproject.toml")).unwrap_or_default();
    let project = Value::Table(toml::from_str(&text).unwrap_or_default());
    let required: Vec<String> =
        texts(at(&project, "project.dependencies")).into_iter().map(name_in).collect();
    let mut all = Vec::new();
    for (keys, are_required) in [("tool.uv.sources", false), ("tool.poetry.dependencies", true)] {
        for (name, source) in at(&project, keys).and_then(Value::as_table).into_iter().flatten() {
            let is_required =
                (are_required && source.get("optional").is_none()) || required.contains(&normal_name(name));
            // A list has one source for each platform.
            for one in source.as_array().into_iter().flatten().chain([source]) {
                let path = one.get("path").and_then(Value::as_str).filter(|path| !path.starts_with('/'));
                let is_required = is_required && one.get("marker").is_none();
                all.extend(path.map(|path| PathDependency { path: dir.join(path), is_required }));
            }
        }
    }
    all
}

fn source_of<'a>(project: &'a Value, name: &str) -> Option<&'a Value> {
    let sources = at(project, "tool.uv.sources")?.as_table()?;
    sources.iter().find(|(key, _)| normal_name(key) == name).map(|(_, source)| source)
}

fn matches(pattern: &str, path: &Path) -> bool {
    let names: Vec<&str> = pattern.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let glob = GlobBuilder::new(&names.join("/")).literal_separator(true).build();
    glob.is_ok_and(|glob| glob.compile_matcher().is_match(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> Option<String> {
        let text = match path.strip_prefix("/r").ok()?.to_str()?.strip_suffix("pyproject.toml")? {
            "" => {
                "tool.uv.workspace = {members = ['./libs/*/'], exclude = ['libs/old']}\n\
                 tool.uv.sources.my_base = {workspace = true}"
            }
            "libs/app/" => "project.dependencies = ['numpy', 'My.Base>=1']",
            "libs/base/" | "libs/old/" | "libs/app/example/" | "other/" => "[project]",
            "scripts/" => "[tool.ruff]",
            _ => return None,
        };
        Some(text.to_owned())
    }

    #[test]
    fn workspace_and_project_of_a_folder_are_those_of_uv() {
        for (dir, project, is_member) in [
            ("/r/docs", Some("/r"), false),
            ("/r/libs/app", Some("/r/libs/app"), true),
            ("/r/libs/app/src/deep", Some("/r/libs/app"), true),
            ("/r/libs/app/example", Some("/r/libs/app/example"), false),
            ("/r/libs/old", Some("/r/libs/old"), false),
            ("/r/other", Some("/r/other"), false),
            ("/r/scripts", None, false),
            ("/elsewhere", None, false),
        ] {
            assert_eq!(project_of(Path::new(dir), &read).as_deref(), project.map(Path::new), "{dir}");
            let root = Member::at(Path::new(dir), &read).map(|member| member.root);
            assert_eq!(root, is_member.then(|| PathBuf::from("/r")), "{dir}");
        }
    }

    #[test]
    fn workspace_provides_the_dependencies_that_its_sources_name() {
        let needed = |dir: &str| Member::at(Path::new(dir), &read).unwrap().dependency_from_workspace();
        assert_eq!(["/r/libs/app", "/r/libs/base"].map(needed), [Some("my-base".to_owned()), None]);
    }
}
