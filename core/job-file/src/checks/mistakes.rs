//! Mistakes in a valid job, with their corrections. A certain one refuses the job, strict or not, and a guess
//! warns. They are found in the resolved job, so that a rerun has the same rules. Out of scope: settings without
//! an effect, which `ignored` has.

use super::{input_use, open_schema, resume_use, shell_use};
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::fields::checkpoint_dir;
use crate::file::JobFile;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The job cannot do what its user means.
    Certain,
    /// Some jobs mean it.
    Guess,
}

/// The mistakes of one job, at most as many of each certainty as there can be errors.
#[derive(Default)]
pub(crate) struct Mistakes<'a> {
    /// The file of the job, which shows the settings that come from `defaults`.
    file: Option<&'a JobFile>,
    errors: Vec<SpecError>,
    warnings: Vec<SpecWarning>,
    /// The numbers of both, with the repetitions of a setting from `defaults`.
    certain_count: usize,
    guess_count: usize,
}

impl<'a> Mistakes<'a> {
    /// Finds them in a job, and in its file if that is known.
    pub fn of(spec: &JobSpec, file: Option<&'a JobFile>) -> Self {
        let mut found = Self { file, ..Self::default() };
        shell_use::find(spec, &mut found);
        resume_use::find(spec, &mut found);
        checkpoint_dir::find(spec, &mut found);
        open_schema::find(spec, &mut found);
        if !file.is_some_and(|file| file.borrows_inputs) {
            input_use::find(spec, &mut found);
        }
        budget_of_services(spec, &mut found);
        found
    }

    pub fn add(&mut self, certainty: Certainty, field: String, fault: &str, correction: &str) {
        match certainty {
            Certainty::Certain if self.certain_count < limits::ERRORS => {
                self.certain_count += 1;
                let error = SpecError::at(SpecCode::InvalidValue, self.as_written(field), fault);
                let error = error.hint(correction);
                if !self.errors.contains(&error) {
                    self.errors.push(error);
                }
            }
            Certainty::Guess if self.guess_count < limits::ERRORS => {
                self.guess_count += 1;
                let message = format!("{fault}: {correction}");
                let warning = SpecWarning { field: self.as_written(field), message };
                if !self.warnings.contains(&warning) {
                    self.warnings.push(warning);
                }
            }
            Certainty::Certain | Certainty::Guess => {}
        }
    }

    /// The field in `defaults`, if its task has the setting from there.
    fn as_written(&self, field: String) -> String {
        let in_defaults = || {
            let file = self.file?;
            let (name, setting) = field.strip_prefix("tasks.")?.split_once('.')?;
            let defaults = file.defaults.as_ref()?;
            let own = || file.tasks.0.iter().find(|(other, _)| other == name).map(|(_, task)| task);
            let is_inherited = match setting {
                "checkpoint.dir" => own()?.checkpoint.as_ref().is_none_or(|it| it.dir.is_none()),
                "checkpoint.done" => own()?.checkpoint.as_ref().is_none_or(|it| it.done.is_none()),
                _ => {
                    let variable = setting.strip_prefix("env.")?;
                    defaults.env.contains_key(variable) && !own()?.env.contains_key(variable)
                }
            };
            is_inherited.then(|| format!("defaults.{setting}"))
        };
        in_defaults().unwrap_or(field)
    }

    /// The warnings.
    ///
    /// # Errors
    /// The certain mistakes.
    pub fn into_warnings(self) -> Result<Vec<SpecWarning>, SpecErrors> {
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(SpecErrors(self.errors)) }
    }
}

/// Checks a job that is submitted again without its file.
///
/// # Errors
/// Its certain mistakes, each with the correction.
pub fn refuse_mistakes(spec: &JobSpec) -> Result<(), SpecErrors> {
    Mistakes::of(spec, None).into_warnings().map(drop)
}

/// The first task of each set of settings.
pub(crate) fn distinct_tasks(spec: &JobSpec) -> impl Iterator<Item = &TaskSpec> {
    let mut seen = BTreeSet::new();
    spec.tasks.iter().filter(move |task| seen.insert(task.common))
}

/// Replicas do not count for the budget of a job. It still limits the job's other tasks, if there are any.
fn budget_of_services(spec: &JobSpec, found: &mut Mistakes<'_>) {
    if spec.budget.is_none() || !spec.deploys() {
        return;
    }
    let is_limited = |task: &TaskSpec| spec.common(task).deploy.is_none() && !task.is_only_a_gate();
    let certainty = if spec.tasks.iter().any(is_limited) { Certainty::Guess } else { Certainty::Certain };
    let correction = format!("limit them with `muster budget set queue:{}`", spec.queue);
    found.add(
        certainty,
        "budget".to_owned(),
        "the replicas of a service ignore the job's budget",
        &correction,
    );
}

#[cfg(test)]
pub(crate) mod tests {
    use super::refuse_mistakes;
    use crate::{Format, check_definition, load, parse, with_params};

    /// The errors or else the warnings of a job, one in each line. They do not depend on `strict`.
    pub(crate) fn verdict(text: &str) -> String {
        let [strict, plain] = [true, false].map(|strict| {
            let text = format!("strict: {strict}\n{text}");
            let lines: Vec<String> = match load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]) {
                Ok((_, job)) => job.warnings.iter().map(|warning| format!("warning: {warning}")).collect(),
                Err(errors) => {
                    let line = |error: crate::SpecError| {
                        let field = error.field.unwrap_or_default();
                        let hint = error.hint.unwrap_or_default();
                        format!("error: {field}: {}: {hint}", error.message)
                    };
                    errors.0.into_iter().map(line).collect()
                }
            };
            lines.join("\n")
        });
        assert_eq!(strict, plain, "{text}");
        strict
    }

    /// Asserts that the job has one error or warning with this beginning, or none if it is empty.
    #[track_caller]
    pub(crate) fn assert_verdict(text: &str, start: &str) {
        let found = verdict(text);
        let is_expected = found.lines().count() == usize::from(!start.is_empty()) && found.starts_with(start);
        assert!(is_expected, "{text}\n{found}");
    }

    #[test]
    fn mistake_in_defaults_is_reported_there_once() {
        let tasks = "tasks: {a: {run: x}, b: {run: x, timeout: 1h}}";
        for (defaults, field) in [
            ("env: {A: $HOME}", "env.A"),
            ("checkpoint: {dir: 's3://b/out'}", "checkpoint.dir"),
            ("checkpoint: {dir: out, done: true}", "checkpoint.done"),
        ] {
            assert_verdict(
                &format!("defaults: {{{defaults}}}\n{tasks}"),
                &format!("error: defaults.{field}:"),
            );
        }
    }

    #[test]
    fn budget_that_limits_nothing_but_a_service_is_refused() {
        let job = "budget: {usd: 5}\ntasks:\n  api: {run: x, service: {}}\n";
        assert_verdict(job, "error: budget: the replicas");
        assert_verdict(&format!("{job}  train: {{run: x}}\n"), "warning: budget: the replicas");
    }

    #[test]
    fn mistake_in_a_new_parameter_refuses_a_rerun() {
        let text = "params: {to: out}\nrun: x\ncheckpoint: {dir: '{{ params.to }}'}";
        let old = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).unwrap().1.spec;
        assert_eq!(refuse_mistakes(&old), Ok(()));
        let new = with_params(&old, &["to=s3://b/out".to_owned()]).unwrap();
        assert!(refuse_mistakes(&new).unwrap_err().first().message.contains("a URL"));
    }

    #[test]
    fn mistake_refuses_a_definition_whose_parameter_has_no_value() {
        let checked = |resume: &str| {
            let text = format!(
                "params: {{n: null}}\nrun: x {{{{ params.n }}}}\ncheckpoint: {{dir: out, resume: {resume}}}"
            );
            check_definition(&parse(text.as_bytes(), Format::Yaml, "x.yaml").unwrap())
        };
        assert!(checked("RESUME=1").unwrap_err().first().message.contains("only sets variables"));
        assert_eq!(checked("RESUME=1 x"), Ok(Vec::new()));
    }
}
