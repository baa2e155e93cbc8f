//! Inputs from outside of the job, and `publish` of outputs: their check, and the rendering of their
//! templates at the submission. Out of scope: looking them up, which the member does.

use crate::error::{SpecCode, SpecError};
use crate::file::{JobFile, TaskFile};
use muster_expr::template::{Checker, Renderer, TemplateError};
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{ArtifactName, publication};
use muster_model::artifacts::outside::UNLISTED;
use muster_model::artifacts::task_artifacts::{PinnedInput, Publication, TaskArtifacts};
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{ArraySpec, JobSpec, TaskSpec};
use muster_model::training::checkpoint_name::CheckpointName;
use muster_model::values::plain_text::is_template;
use std::collections::BTreeMap;

/// Maximum number of versions that one job publishes, and of its inputs from outside.
pub const CATALOG_USES_MAX: u64 = 1_000;

/// Whether an input is not `TASK.OUTPUT` of the same job.
pub(crate) fn is_external(source: &str) -> bool {
    is_template(source) || ArtifactName::is_external(source)
}

/// The error of an invalid `from_checkpoint`.
pub(crate) fn start_fault(file: &JobFile) -> Option<SpecError> {
    let fault = CheckpointName::parse(file.from_checkpoint.as_deref()?).err()?;
    Some(SpecError::at(SpecCode::InvalidValue, "from_checkpoint", fault.message).hint(fault.hint))
}

/// The external inputs and the publications of the tasks that have any, as written. `tasks` are those of
/// `file`.
pub(crate) fn resolve(
    file: &JobFile,
    tasks: &[TaskSpec],
    templates: &Checker<'_>,
    faults: &mut Vec<SpecError>,
) -> BTreeMap<TaskNo, TaskArtifacts> {
    let mut all = BTreeMap::new();
    let (mut inputs, mut versions) = (0, 0);
    for (no, ((name, task), spec)) in (0..).map(TaskNo).zip(file.tasks.0.iter().zip(tasks)) {
        let Some(artifacts) = written(task) else { continue };
        for input in &artifacts.inputs {
            let field = format!("tasks.{name}.inputs.{}", input.name);
            faults.extend(fault(field, &input.written, None, templates, |text| {
                ArtifactName::parse(text).err()
            }));
        }
        // An invalid array has its own error.
        for output in artifacts.outputs.iter().filter(|_| task.has_indices() == spec.array().is_some()) {
            let field = format!("tasks.{name}.outputs.{}.publish", output.output);
            faults.extend(fault(field, &output.written, spec.array(), templates, |text| {
                publication(text).err()
            }));
        }
        inputs += artifacts.inputs.len() as u64;
        versions += artifacts.outputs.len() as u64 * u64::from(spec.count());
        all.insert(no, artifacts);
    }
    for (count, what, hint) in [
        (inputs, "inputs from outside", "write tasks with the same inputs as one `array`"),
        (versions, "outputs with `publish`", "let one task read the outputs of the array and publish them"),
    ] {
        if count > CATALOG_USES_MAX {
            let message = format!("the job has {count} {what}; a job has at most {CATALOG_USES_MAX}");
            faults.push(SpecError::at(SpecCode::TooLarge, "tasks", message).hint(hint));
        }
    }
    all
}

fn written(task: &TaskFile) -> Option<TaskArtifacts> {
    let inputs = task.inputs.iter().filter(|(_, source)| is_external(source)).map(|(name, source)| {
        PinnedInput { name: name.clone(), written: source.to_string(), ..PinnedInput::default() }
    });
    let outputs = task.outputs.iter().filter_map(|(name, output)| {
        Some(Publication { output: name.clone(), written: output.publish.clone()?, names: Vec::new() })
    });
    let found =
        TaskArtifacts { inputs: inputs.collect(), outputs: outputs.collect(), ..TaskArtifacts::default() };
    (!found.inputs.is_empty() || !found.outputs.is_empty()).then_some(found)
}

/// The error in a name. A template is only checked as one, because its values may not be known yet.
fn fault(
    field: String,
    text: &str,
    array: Option<&ArraySpec>,
    templates: &Checker<'_>,
    invalid: impl Fn(&str) -> Option<ArtifactFault>,
) -> Option<SpecError> {
    if !is_template(text) {
        let fault = invalid(text)?;
        return Some(SpecError::at(SpecCode::InvalidValue, field, fault.message).hint(fault.hint));
    }
    let (message, hint) = match templates.check("the name", text, array) {
        Ok(()) if templates.uses(text, "job.id") => (
            "\"job.id\" is not known yet when the name of an artifact is rendered".to_owned(),
            "each version records its job; for an alias, use a parameter".to_owned(),
        ),
        Ok(()) => return None,
        Err(TemplateError::Undefined { name, .. })
            if field.contains(".inputs.") && (name == "index" || name.starts_with("matrix")) =>
        {
            let hint = "all indices of a task have the same inputs; select the part in the command";
            (format!("an input cannot use \"{name}\""), hint.to_owned())
        }
        Err(TemplateError::Undefined { name, hint, .. }) => (format!("\"{name}\" does not exist"), hint),
        Err(error) => (error.to_string(), "correct the template".to_owned()),
    };
    Some(SpecError::at(SpecCode::InvalidTemplate, field, message).hint(hint))
}

/// The external inputs and the publications of a job with their templates rendered, for
/// [`JobSpec::set_artifacts`]. Inputs with an empty `digest` still have to be looked up. An input of a spec
/// that was submitted before stays pinned if its name is the same.
///
/// # Errors
/// A template fails, or produces an invalid name.
pub fn render_artifacts(
    spec: &JobSpec,
    namespace: &str,
) -> Result<BTreeMap<TaskNo, TaskArtifacts>, ArtifactFault> {
    let renderer = Renderer::new();
    let mut all = BTreeMap::new();
    for (no, task) in (0..).map(TaskNo).zip(&spec.tasks) {
        let Some(mut artifacts) = spec.common(task).artifacts.as_deref().cloned() else { continue };
        let render = |text: &str, position: u32| {
            let rendered = renderer.at_submission(spec, task, position, text);
            rendered.map_err(|error| ArtifactFault::invalid(error.to_string(), "correct the template"))
        };
        let has_moved = artifacts.namespace != namespace;
        namespace.clone_into(&mut artifacts.namespace);
        if !artifacts.absent.is_empty() {
            artifacts.inputs.append(&mut artifacts.absent);
            artifacts.inputs.sort();
        }
        for input in &mut artifacts.inputs {
            let place = format!("input {:?} of task {:?}", input.name, task.name);
            let source = render(&input.written, 0).map_err(|fault| fault.at(&place))?;
            match ArtifactName::parse(&source).map_err(|fault| fault.at(&place))? {
                ArtifactName::Object(object) => {
                    (input.reference, input.digest) = (object.url(), format!("sha256:{}", object.sha256));
                }
                _ if has_moved || source != input.source || input.digest.starts_with(UNLISTED) => {
                    (input.reference, input.digest) = (String::new(), String::new());
                }
                _ => {}
            }
            input.source = source;
        }
        crate::late::set_aside(spec.common(task), &mut artifacts)?;
        for output in &mut artifacts.outputs {
            let place = format!("output {:?} of task {:?}", output.output, task.name);
            let name = |position: u32| -> Result<String, ArtifactFault> {
                let name = render(&output.written, position)?;
                publication(&name)?;
                Ok(name)
            };
            let names: Result<Vec<String>, ArtifactFault> = (0..task.count()).map(name).collect();
            output.names = names.map_err(|fault| fault.at(&place))?;
            if output.names.windows(2).all(|pair| pair[0] == pair[1]) {
                output.names.truncate(1);
            }
        }
        all.insert(no, artifacts);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, SpecErrors, load};

    fn spec(text: &str) -> Result<JobSpec, SpecErrors> {
        load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).map(|(_, checked)| checked.spec)
    }

    #[test]
    fn artifact_names_are_rendered_for_each_index() {
        let job = spec(
            "params: {day: '2026-12-01'}
tasks:
  plain: {run: x}
  fit:
    run: x
    array: 4-5
    inputs: {data: 'raw@{{ params.day }}'}
    outputs: {a: {path: a, publish: 'm@seed-{{ index }}'}, b: {path: b, publish: all}}",
        );
        let job = job.expect("a job");
        assert!(job.tasks[1].needs.is_empty() && job.common(&job.tasks[0]).artifacts.is_none());
        let rendered = render_artifacts(&job, "vision").expect("valid names");
        let fit = &rendered[&TaskNo(1)];
        assert_eq!((fit.namespace.as_str(), fit.inputs[0].source.as_str()), ("vision", "raw@2026-12-01"));
        assert_eq!([fit.outputs[0].name(1), fit.outputs[1].name(1)], [Some("m@seed-5"), Some("all")]);
    }

    #[test]
    fn artifact_name_in_a_job_file_is_refused_with_its_cause() {
        for (task, cause) in [
            ("inputs: {d: 'file:///data/a'}", "must begin with s3://"),
            ("inputs: {d: 's3://data/a#sha256=1'}", "no valid digest"),
            ("inputs: {d: 'raw@{{ params.day }}'}", "does not exist"),
            ("array: 0-1, inputs: {d: 'raw@p{{ index }}'}", "an input cannot use"),
            ("outputs: {d: {path: d, publish: 'raw@7'}}", "invalid alias"),
            ("outputs: {d: {path: d, publish: 'raw@j{{ job.id }}'}}", "not known yet"),
            ("array: 0-1000, outputs: {d: {path: d, publish: raw}}", "at most 1000"),
        ] {
            let errors = spec(&format!("tasks: {{a: {{run: x, {task}}}}}")).expect_err(task);
            assert!(errors.0[0].message.contains(cause), "{task}: {errors:?}");
        }
        let job = spec("params: {d: a b}\ntasks: {a: {run: x, inputs: {d: 'raw@{{ params.d }}'}}}");
        let fault = render_artifacts(&job.expect("a job"), "default").expect_err("a blank");
        assert_eq!(fault.message, "input \"d\" of task \"a\": invalid alias \"a b\"");
    }
}
