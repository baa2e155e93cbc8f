//! Finds the imports of a project's code in a workdir that is only a folder of that project. A task would get the
//! module that its worker happens to have.

use super::own_paths::relative;
use super::sent_code::project_text;
use crate::output::visible::visible;
use muster_blobs::Workdir;
use muster_portable::workspace::project_of;
use std::collections::BTreeSet;
use std::path::Path;

/// The warning about the first such import. `files.dir` is an absolute path without links.
pub(super) fn warning(files: &Workdir<'_>) -> Option<String> {
    let top = files.dir;
    let project = project_of(top, &project_text).filter(|project| project != top)?;
    let is_in = |dir: &Path, module: &str| {
        dir.join(module).join("__init__.py").is_file() || dir.join(format!("{module}.py")).is_file()
    };
    // Shipping reports an error of the selection.
    let selection = files.select().ok()?;
    for file in selection.files().filter(|file| file.extension().is_some_and(|end| end == "py")) {
        let text = project_text(file).unwrap_or_default();
        let is_sent = |module: &str| {
            file.ancestors().take_while(|dir| dir.starts_with(top)).any(|dir| is_in(dir, module))
        };
        let is_outer = |module: &&str| is_in(&project, module) || is_in(&project.join("src"), module);
        // Each task gets the package `muster`.
        let mut modules = imports(&text).into_iter().filter(is_outer);
        if let Some(module) = modules.find(|module| *module != "muster" && !is_sent(module)) {
            let path = relative(&project, top);
            return Some(visible(&format!(
                "{} imports {module} from the project above, which is not sent, so tasks get the worker's copy or \
                 none; write `workdir: {{path: {}, start: {}}}` with `packages`, as `muster init` does",
                relative(file, top).display(),
                path.display(),
                relative(top, &project).display()
            )));
        }
    }
    None
}

/// The first names of the modules that a Python text imports.
fn imports(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().map(str::trim_start);
    let named = lines.filter_map(|line| {
        line.strip_prefix("import ").or_else(|| line.strip_prefix("from ")?.split(' ').next())
    });
    let modules =
        named.flat_map(|list| list.split(',')).filter_map(|name| name.trim().split(['.', ' ']).next());
    modules.filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_of_the_project_above_the_workdir_is_named() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        for name in ["pyproject.toml", "src/lib/__init__.py", "util.py", "jobs/util.py"] {
            std::fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
            std::fs::write(top.join(name), "[project]").unwrap();
        }
        let said = |dir: &Path| warning(&Workdir { dir, ignore: &[], gitignore: true, times: false });
        for (text, is_named) in
            [("import os, util", false), ("import os, lib", true), ("from lib.a import b", true)]
        {
            std::fs::write(top.join("jobs/fit.py"), text).unwrap();
            let advice = said(&top.join("jobs")).map(|said| said.contains("{path: .., start: jobs}"));
            assert_eq!(advice, is_named.then_some(true), "{text}");
            assert_eq!(said(&top), None);
        }
    }
}
