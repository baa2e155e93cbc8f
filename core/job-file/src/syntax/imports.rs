//! `imports` and `uses`: tasks that are based on the tasks of other files. The client resolves them, so a
//! member and a stored definition never depend on these files.

use std::collections::BTreeMap;

use serde_json::Value;

use super::format::Format;
use super::parse::{json, parse};
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::file::{JobFile, TaskFile};

/// Reads an imported file by its path as written. An error is the reason.
pub type ReadImport<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, String>;

impl JobFile {
    /// Replaces each `uses` by the fields of that task, and adds the parameters of the imported files. The
    /// job's own values come first; tables are merged by field.
    ///
    /// # Errors
    /// A file is unreadable or invalid, or has no such task.
    pub fn resolve_imports(&mut self, file: &str, read: ReadImport<'_>) -> Result<(), SpecErrors> {
        // Errors in an imported file have its name.
        self.import(read)
            .map_err(|errors| if errors.first().file.is_some() { errors } else { errors.in_file(file) })
    }

    fn import(&mut self, read: ReadImport<'_>) -> Result<(), SpecErrors> {
        let mut templates = BTreeMap::new();
        for (prefix, path) in std::mem::take(&mut self.imports) {
            let file = imported(&prefix, &path, read)?;
            for (name, value) in file.params {
                self.params.entry(name).or_insert(value);
            }
            templates.extend(file.tasks.0.into_iter().map(|(name, task)| (format!("{prefix}.{name}"), task)));
        }
        for (name, task) in &mut self.tasks.0 {
            let Some(uses) = task.uses.take() else { continue };
            let fault = |code, message: String| SpecError::at(code, format!("tasks.{name}.uses"), message);
            let Some(template) = templates.get(&uses) else {
                let error = fault(SpecCode::UnknownTask, format!("no imported file has the task {uses:?}"));
                let error = error.hint("write imports: {lib: tasks.yaml} in the job, and uses: lib.TASK");
                return Err(error.nearest(&uses, templates.keys().map(String::as_str)).into());
            };
            *task = merged(template, task).map_err(|error| {
                fault(SpecCode::InvalidValue, format!("cannot combine the task with {uses:?}: {error}"))
            })?;
        }
        Ok(())
    }
}

fn imported(prefix: &str, path: &str, read: ReadImport<'_>) -> Result<JobFile, SpecErrors> {
    let fault = |message: String, hint: &str| {
        SpecErrors::from(
            SpecError::at(SpecCode::InvalidValue, format!("imports.{prefix}"), message).hint(hint),
        )
    };
    let bytes = read(path)
        .map_err(|why| fault(format!("cannot read {path}: {why}"), "the path is relative to the job file"))?;
    let file = parse(&bytes, Format::of_path(path).unwrap_or_else(|| Format::guess(&bytes)), path)?;
    let fields = serde_json::to_value(&file).unwrap_or_default();
    let mut names = fields.as_object().into_iter().flat_map(|fields| fields.keys().map(String::as_str));
    let nested = file.tasks.0.iter().any(|(_, task)| task.uses.is_some()).then_some("uses");
    match names.find(|name| !matches!(*name, "name" | "params" | "tasks")).or(nested) {
        Some(field) => {
            let message = format!("{path} has `{field}`, which an import would not bring along");
            Err(fault(message, "an imported file has only `params` and `tasks`, and no imports of its own"))
        }
        None => Ok(file),
    }
}

fn merged(template: &TaskFile, own: &TaskFile) -> serde_json::Result<TaskFile> {
    // The values of a matrix keep their notation and order only outside of a `Value`.
    let value =
        |task: &TaskFile| serde_json::to_value(TaskFile { array: None, search: None, ..task.clone() });
    let mut fields = value(template)?;
    merge(&mut fields, value(own)?);
    let task: TaskFile = json(&fields.to_string())?;
    Ok(TaskFile {
        array: own.array.clone().or_else(|| template.array.clone()),
        search: own.search.clone().or_else(|| template.search.clone()),
        ..task
    })
}

fn merge(into: &mut Value, own: Value) {
    match (into, own) {
        (Value::Object(into), Value::Object(own)) => {
            for (name, value) in own {
                merge(into.entry(name).or_insert(Value::Null), value);
            }
        }
        (into, own) => *into = own,
    }
}

/// The error if a member gets a file whose imports are not resolved.
pub(crate) fn unresolved(job: &JobFile) -> Option<SpecError> {
    let task = job.tasks.0.iter().find(|(_, task)| task.uses.is_some());
    let field = task.map(|(name, _)| format!("tasks.{name}.uses"));
    let field = field.or_else(|| (!job.imports.is_empty()).then(|| "imports".to_owned()))?;
    let error =
        SpecError::at(SpecCode::InvalidValue, field, "imports are read by the client, not by the cluster");
    Some(error.hint("submit the file with the `muster` program, or write the fields into the task"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: &str = "params: {py: 3.10, n: 1}
tasks: {fit: {run: fit, env: {A: a, B: b}, resources: {cpus: 2, gpus: 1}, array: {matrix: {v: [3.10]}}}}";

    fn resolved(job: &str, library: &'static str) -> Result<String, String> {
        let mut job = parse(job.as_bytes(), Format::Yaml, "x.yaml").expect("a job file");
        assert!(unresolved(&job).is_some());
        let read = |path: &str| if path == "lib.yaml" { Ok(library.into()) } else { Err("gone".to_owned()) };
        job.resolve_imports("x.yaml", &read).map_err(|errors| format!("{:?}", errors.first()))?;
        assert_eq!(unresolved(&job), None);
        Ok(job.to_json())
    }

    #[test]
    fn import_merges_tables_and_keeps_written_values() {
        let job = "imports: {lib: lib.yaml}\nparams: {n: 2}
tasks: {a: {uses: lib.fit, env: {B: own}, resources: {gpus: 4}}}";
        let whole = "params: {py: 3.10, n: 2}
tasks: {a: {run: fit, env: {A: a, B: own}, resources: {cpus: 2, gpus: 4}, array: {matrix: {v: [3.10]}}}}";
        let whole = parse(whole.as_bytes(), Format::Yaml, "x.yaml").expect("a job file");
        assert_eq!(resolved(job, LIBRARY), Ok(whole.to_json()));
    }

    #[test]
    fn import_is_refused_with_the_cause() {
        for (job, library, cause) in [
            ("imports: {lib: no.yaml}\ntasks: {a: {run: x}}", LIBRARY, "cannot read no.yaml: gone"),
            ("imports: {lib: lib.yaml}\ntasks: {a: {uses: lib.fitt}}", LIBRARY, "did you mean"),
            ("imports: {lib: lib.yaml}\ntasks: {a: {run: x}}", "env: {A: a}\ntasks: {}", "has `env`"),
            ("imports: {lib: lib.yaml}\ntasks: {a: {run: x}}", "tasks: {b: {rnu: x}}", "lib.yaml"),
        ] {
            let error = resolved(job, library).expect_err(job);
            assert!(error.contains(cause), "{error}");
        }
    }
}
