//! The field `packages`. Out of scope: the content of its file, which the worker reads.

use crate::error::{SpecCode, SpecError};
use crate::fields::packages::PackagesFile;
use crate::file::{DefaultsFile, JobFile, TaskFile};
use muster_model::jobs::limits::ERRORS;
use muster_model::jobs::packages::{Kind, export_command};

/// Maximum number of extras and groups together, and the maximum length of a name.
const NAMES_MAX: usize = 200;

impl JobFile {
    /// Each field `packages`, and its value.
    pub fn packages(&self) -> impl Iterator<Item = (String, &PackagesFile)> {
        let usual = self.defaults.as_ref().and_then(|defaults| defaults.packages.as_deref());
        let own = self.tasks.0.iter().filter_map(|(name, task)| {
            task.packages.as_deref().map(|file| (format!("tasks.{name}.packages"), file))
        });
        usual.map(|file| ("defaults.packages".to_owned(), file)).into_iter().chain(own)
    }
}

/// The files that a task with `code` gets for its packages.
pub(crate) fn files(task: &TaskFile, defaults: &DefaultsFile) -> Vec<String> {
    let file = task.packages.as_deref().or(defaults.packages.as_deref()).map(|it| it.file.as_str());
    let dir = file.and_then(|file| file.strip_suffix("uv.lock").or(file.strip_suffix("poetry.lock")));
    file.map(str::to_owned).into_iter().chain(dir.map(|dir| format!("{dir}pyproject.toml"))).collect()
}

pub(crate) fn faults(job: &JobFile, has_workdir: bool) -> Vec<SpecError> {
    let fault = |(field, packages): (String, &PackagesFile)| {
        let file = packages.file.as_str();
        let is_outside = file.starts_with(['/', '~']) || file.split('/').any(|name| name == "..");
        let export = export_command(file).map(|command| format!("run `{command}`, and name that file"));
        let (why, hint) = if is_outside || file.contains(char::is_control) || file.contains("{{") {
            ("is not a plain path in the workdir", "write it relative to the workdir, as in uv.lock")
        } else if let Some(export) = &export {
            ("belongs to a tool that builds do not run", export.as_str())
        } else if Kind::of(file).is_none() && file.ends_with(']') {
            (
                "is no file",
                "select extras with `--extra NAME`, or with `packages: {file: FILE, extras: [NAME]}`",
            )
        } else if Kind::of(file).is_none() {
            (
                "is no known list of packages",
                "name a uv.lock, poetry.lock, pyproject.toml, requirements.txt, environment.yml, or a .py with \
                 inline metadata",
            )
        } else if !has_workdir && job.workdir.is_none() {
            ("is not sent, because the job has no workdir", "add `workdir: .` to the job")
        } else {
            return selection_fault(field, packages);
        };
        Some(SpecError::at(SpecCode::InvalidValue, field, format!("{file:?} {why}")).hint(hint))
    };
    job.packages().filter_map(fault).take(ERRORS).collect()
}

fn selection_fault(field: String, packages: &PackagesFile) -> Option<SpecError> {
    let is_name = |name: &str| {
        name.len() <= NAMES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let names: Vec<&String> = packages.extras.iter().chain(&packages.groups).collect();
    let (why, hint) = if names.len() > NAMES_MAX {
        (
            format!("it has more than {NAMES_MAX} extras and groups"),
            "combine them in one group of the project",
        )
    } else if let Some(name) = names.iter().find(|name| !is_name(name)) {
        (
            format!("invalid extra or group {name:?}"),
            "give each name by itself: letters, digits, `-`, `_` and `.`",
        )
    } else if !names.is_empty() && !Kind::of(&packages.file).is_some_and(Kind::has_project) {
        (
            format!("{:?} has no extras or groups", packages.file),
            "name uv.lock, poetry.lock or pyproject.toml, or write `-e .[NAME]` in the requirements",
        )
    } else {
        return None;
    };
    Some(SpecError::at(SpecCode::InvalidValue, field, why).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn job(file: impl serde::Serialize) -> JobFile {
        let tasks = json!({"a": {"run": "x", "code": ["a.py"]}});
        serde_json::from_value(json!({"workdir": ".", "defaults": {"packages": file}, "tasks": tasks}))
            .unwrap()
    }

    #[test]
    fn packages_name_a_known_file_of_the_workdir() {
        for file in ["", "../uv.lock", "/uv.lock", "pdm.lock", "uv.lock[a]", "numpy", "a\n.txt"] {
            assert_eq!(faults(&job(file), false).len(), 1, "{file}");
        }
        assert_eq!(faults(&JobFile { workdir: None, ..job("uv.lock") }, false).len(), 1);
    }

    #[test]
    fn packages_have_extras_and_groups_of_a_project() {
        let chosen = job(json!({"file": "uv.lock", "extras": ["b", "A_a"], "groups": "c"}));
        let spec = crate::check(&chosen, None).unwrap().spec;
        let selection = spec.commons[0].process.selection.as_deref().unwrap();
        assert_eq!(selection.extras, ["a-a", "b"]);
        assert_eq!(selection.groups, ["c"]);
        assert_eq!(job(json!({"file": "uv.lock", "extras": []})).to_json(), job("uv.lock").to_json());
        for (file, extra) in [("r.txt", "a"), ("uv.lock", "a,b"), ("uv.lock", "--all"), ("uv.lock", "")] {
            assert_eq!(faults(&job(json!({"file": file, "extras": [extra]})), false).len(), 1, "{extra}");
        }
    }

    #[test]
    fn packages_are_shipped_with_the_code_even_if_git_ignores_them() {
        let job = job("uv.lock");
        assert_eq!(job.ignore_globs(), ["!/uv.lock"]);
        let spec = crate::check(&job, None).unwrap().spec;
        assert_eq!(spec.commons[0].process.packages.as_deref(), Some("uv.lock"));
        assert_eq!(spec.commons[0].reuse.code.clone().unwrap(), ["a.py", "pyproject.toml", "uv.lock"]);
    }
}
