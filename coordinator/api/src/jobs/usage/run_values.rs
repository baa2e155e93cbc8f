//! The values by which the runs of a comparison can differ: parameters, code, command and variables.

use muster_documents::CodeDoc;
use muster_expr::template::Renderer;
use muster_model::ids::IndexRef;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::values::plain_text::{is_template, typed};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of a variable's value begins with this.
pub(super) const VARIABLE: &str = "env.";
const COMMAND: &str = "command";
pub(super) const CODE: &str = "code.hash";

pub(super) type Values = BTreeMap<String, Arc<str>>;

/// The parameters and the code of a job.
pub(super) fn job_values(spec: &JobSpec) -> Values {
    let mut all: Values =
        spec.params.iter().map(|(name, value)| (name.clone(), value.plain().into())).collect();
    if let Some(code) = CodeDoc::of(spec) {
        all.insert(CODE.to_owned(), code.short_hash().into());
        all.extend(code.short_commit().map(|commit| ("git.commit".to_owned(), Arc::from(commit))));
    }
    all
}

/// The values `of_job`, with the command and the variables of a task as they are written. Those of a batch job
/// come from the shell of its submitter, which can have passwords.
pub(super) fn task_values(spec: &JobSpec, task: &TaskSpec, of_job: &Values) -> Values {
    let mut all = of_job.clone();
    all.insert(COMMAND.to_owned(), Arc::from(&*task.run.shown()));
    if !spec.is_batch() {
        let variables = spec.env.iter().chain(&spec.common(task).env);
        all.extend(variables.map(|(name, value)| (format!("{VARIABLE}{name}"), Arc::from(&*typed(value)))));
    }
    all
}

/// The command and the variables among `written` as one index got them. Empty without a template, and if one
/// fails: they then stay as they are written.
pub(super) fn rendered_values(spec: &JobSpec, at: IndexRef, written: &Values) -> Values {
    if !written.values().any(|value| is_template(value)) {
        return Values::new();
    }
    let Ok(rendered) = Renderer::new().render(spec, at.job, at.task, at.index) else { return Values::new() };
    let variables = rendered.env.into_iter().map(|(name, value)| (format!("{VARIABLE}{name}"), value.into()));
    let mut all: Values = variables.filter(|(name, _)| written.contains_key(name)).collect();
    all.insert(COMMAND.to_owned(), Arc::from(&*rendered.run.shown()));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_has_the_variables_of_a_task_unless_it_is_a_batch_job() {
        let text = b"env: {A: job, B: job}\ntasks: {t: {run: x, env: {B: own}, secrets: {TOKEN: env}}}";
        let loaded = muster_job_file::load(text, muster_job_file::Format::Yaml, "x.yaml", &[] as &[&str]);
        let spec = loaded.expect("a job").1.spec;
        let values = |spec: &JobSpec| -> Vec<String> {
            let all = task_values(spec, &spec.tasks[0], &Values::new());
            all.iter().map(|(name, value)| format!("{name}={value}")).collect()
        };
        assert_eq!(values(&spec), ["command=x", "env.A=job", "env.B=own"]);
        assert_eq!(values(&JobSpec { batch: Some(Box::default()), ..spec }), ["command=x"]);
    }
}
