//! The extras and groups of a build: those that `packages` names, or else those of a command that begins with
//! `uv run`. `guard.py` compares all other calls of uv with them.

use muster_model::jobs::packages::{Kind, Selection};
use muster_model::workers::instruction::LaunchOrder;
use muster_portable::project::{Project, Refusal};
use std::collections::BTreeSet;

/// Options of `uv run` without a value that may precede the ones that select.
const PLAIN: [&str; 7] = ["-q", "--quiet", "--frozen", "--locked", "--offline", "--active", "--no-progress"];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// All that the environment has.
    installed: Selection,
    /// For the installer. Empty for what it does by default.
    pub options: Vec<String>,
}

impl Choice {
    pub fn of(order: &LaunchOrder, kind: Kind, project: &Project) -> Result<Self, Refusal> {
        if !kind.has_project() {
            return Ok(Self::default());
        }
        let words: Vec<&str> = match &order.shell {
            Some(text) => text.split_whitespace().filter(|word| *word != "\\").collect(),
            None => order.argv.iter().map(String::as_str).collect(),
        };
        let of_command = of_command(&words, project).filter(|_| !project.is_poetry);
        // `uv pip install` has no default groups, unlike `uv run`.
        let has_defaults = kind != Kind::Project || project.is_poetry || of_command.is_some();
        let asked = order.process.selection.as_deref().cloned().or(of_command).unwrap_or_default();
        project.check(&asked)?;
        let installed = if has_defaults { project.with_defaults(&asked) } else { asked.clone() };
        let mut options = Vec::new();
        let mut add = |option: &str, names: &[String]| {
            options.extend(names.iter().map(|name| format!("--{option}={name}")));
        };
        add(if project.is_poetry { "extras" } else { "extra" }, &installed.extras);
        if project.is_poetry {
            add("with", &installed.groups);
        } else if kind == Kind::Lock {
            let dropped = project.default_groups.iter().filter(|name| !installed.groups.contains(*name));
            add("group", &asked.groups);
            add("no-group", &dropped.cloned().collect::<Vec<_>>());
        } else {
            add("group", &installed.groups);
        }
        Ok(Self { installed, options })
    }

    /// Whether the environment has all these extras and groups.
    pub fn includes(&self, part: &Selection) -> bool {
        part.extras.iter().all(|name| self.installed.extras.contains(name))
            && part.groups.iter().all(|name| self.installed.groups.contains(name))
    }

    /// The settings of `guard.py`.
    pub fn for_guard(&self, file: &str, kind: Kind, project: &Project) -> String {
        let of_member = |member| std::path::Path::new(file).with_file_name(member).join("pyproject.toml");
        let settings = serde_json::json!({
            "file": project.member.as_ref().map_or_else(|| file.into(), of_member),
            "has_project": kind.has_project(),
            "extras": self.installed.extras,
            "groups": self.installed.groups,
            "all_extras": project.extras,
            "all_groups": project.groups,
        });
        settings.to_string()
    }

    /// The next step for a task that lacks a module.
    pub fn hint(&self, file: &str, kind: Kind, project: &Project) -> String {
        let unused = |noun: &str, all: Option<&BTreeSet<String>>, used: &[String]| {
            let names: Vec<&str> =
                all.into_iter().flatten().filter(|name| !used.contains(*name)).map(String::as_str).collect();
            (kind.has_project() && !names.is_empty()).then(|| {
                format!("`--{noun} NAME` (`{noun}s` in `packages`) installs one of {}; ", names.join(", "))
            })
        };
        let extras = unused("extra", project.extras.as_ref(), &self.installed.extras).unwrap_or_default();
        let groups = unused("group", Some(&project.groups), &self.installed.groups).unwrap_or_default();
        let otherwise = if extras.is_empty() && groups.is_empty() { "" } else { "otherwise " };
        let how = match kind {
            Kind::Lock => " with `uv add`",
            _ if project.is_poetry => " with `poetry add`",
            _ => "",
        };
        format!("{extras}{groups}{otherwise}add the package of this module to {file}{how}")
    }
}

/// What the first options of `uv run` or `uv sync` select. `None` for other commands.
fn of_command(words: &[&str], project: &Project) -> Option<Selection> {
    let ["uv", "run" | "sync", options @ ..] = words else { return None };
    let mut extras: Vec<&str> = Vec::new();
    let mut groups: Vec<&str> = Vec::new();
    let mut options = options.iter().copied();
    while let Some(word) = options.next() {
        let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        match name {
            "--extra" => extras.extend(value.or_else(|| options.next())?.split(',')),
            "--group" => groups.push(value.or_else(|| options.next())?),
            "--all-extras" => extras.extend(project.extras.iter().flatten().map(String::as_str)),
            "--all-groups" => groups.extend(project.groups.iter().map(String::as_str)),
            // These select another project, or take names back.
            "--project" | "--directory" | "--package" | "--no-project" | "--no-sync" | "--no-extra" => {
                return None;
            }
            "--no-dev" | "--no-group" | "--no-default-groups" if extras.is_empty() && groups.is_empty() => {
                return None;
            }
            _ if PLAIN.contains(&name) => {}
            _ => break,
        }
    }
    // A shell would replace quotes and variables.
    let is_plain = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    extras.iter().chain(&groups).all(is_plain).then(|| Selection::new(&extras, &groups))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_have_the_extras_of_a_command_that_begins_with_uv_run() {
        let text = "project.optional-dependencies = {a = [], b = []}\ndependency-groups = {dev = [], c = []}";
        for (file, command, expected) in [
            ("uv.lock", "uv run -q --extra a --group=c x.py --extra b", Some("--extra=a --group=c")),
            ("uv.lock", "uv run --all-extras x.py", Some("--extra=a --extra=b")),
            ("uv.lock", "uv run --extra $A x.py", Some("")),
            ("uv.lock", "uv run --extra z x.py", None),
            ("pyproject.toml", "uv run x.py", Some("--group=dev")),
            ("pyproject.toml", "python x.py --extra a", Some("")),
            ("r.txt", "uv run --extra a x.py", Some("")),
        ] {
            let kind = Kind::of(file).unwrap();
            let project = Project::of(file, kind, |name| (name == "pyproject.toml").then(|| text.to_owned()));
            let order = LaunchOrder { shell: Some(command.to_owned()), ..LaunchOrder::default() };
            let options = Choice::of(&order, kind, &project.unwrap()).ok().map(|it| it.options.join(" "));
            assert_eq!(options.as_deref(), expected, "{command}");
        }
    }
}
