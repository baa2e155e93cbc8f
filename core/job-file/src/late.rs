//! Inputs with `optional` or `wait`, and the metrics that a task names: their notation and their checks.

use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::file::{JobFile, TaskFile};
use muster_expr::metrics::{Named, in_expression, in_template};
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::ArtifactName;
use muster_model::artifacts::late::{Late, Uncertain};
use muster_model::artifacts::task_artifacts::TaskArtifacts;
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskCommon, TaskSpec};
use muster_model::stored::constraints::{WORKER_0_3, add_if_missing};
use muster_model::values::duration::Millis;
use muster_model::values::plain_text::is_template;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of uses in a job, and of their product with its tasks: each rewrites the specification.
const USES_MAX: usize = 250;
const WORK_MAX: usize = 250_000;
const WAIT_MAX_MS: u64 = 365 * 24 * 3_600_000;

/// An input that may not exist, or of which each index gets a part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InputTable {
    /// A version of a collection, as in `models/houses@prod`. With `own` or `optional`, also `TASK.OUTPUT`.
    pub from: String,
    /// The task also runs without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
    /// How long the task waits for it, without resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Millis>,
    /// Each index gets only its element of the directory or of the array in `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<bool>,
}

/// An input: its source, or a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputFile(pub InputTable);

impl InputFile {
    pub(crate) fn is_own(&self) -> bool {
        self.0.own == Some(true)
    }

    pub(crate) fn is_optional(&self) -> bool {
        self.0.optional == Some(true)
    }

    fn uncertain(&self) -> Option<Uncertain> {
        let is_optional = self.is_optional();
        let wait_ms = self.0.wait.map_or(0, Millis::get);
        (is_optional || wait_ms > 0).then_some(Uncertain { is_optional, wait_ms, has_expired: false })
    }
}

impl From<String> for InputFile {
    fn from(from: String) -> Self {
        Self(InputTable { from, ..InputTable::default() })
    }
}

/// The source.
impl std::ops::Deref for InputFile {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.from
    }
}

impl fmt::Display for InputFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl Serialize for InputFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.uncertain().is_some() || self.is_own() {
            self.0.serialize(serializer)
        } else {
            serializer.serialize_str(self)
        }
    }
}

impl<'de> Deserialize<'de> for InputFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = InputFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of an artifact, or a table with from, optional, wait and own")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<InputFile, E> {
                Ok(text.to_owned().into())
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<InputFile, A::Error> {
                InputTable::deserialize(MapAccessDeserializer::new(map)).map(InputFile)
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// The message of an approval, if it is a template.
pub(crate) fn question<'a>(file: &JobFile, task: &'a TaskFile) -> Option<&'a str> {
    let text = task.approve.as_ref()?.message.as_deref()?.trim();
    (is_template(text) && (file.has_common_rules() || !in_template(text).is_empty())).then_some(text)
}

fn check_version(source: &str) -> Result<(), ArtifactFault> {
    if ArtifactName::is_external(source)
        && matches!(ArtifactName::parse(source)?, ArtifactName::Version { .. })
    {
        return Ok(());
    }
    Err(ArtifactFault::invalid(
        format!("`optional` and `wait` need a version of a collection, and {source:?} is none"),
        "write COLLECTION@ALIAS; the output of a task of this job can be `optional`, and needs no `wait`",
    ))
}

/// Sets the rendered inputs aside that may not exist. `apply` pins them.
pub(crate) fn set_aside(common: &TaskCommon, artifacts: &mut TaskArtifacts) -> Result<(), ArtifactFault> {
    for input in std::mem::take(&mut artifacts.inputs) {
        let is_uncertain = common.late.as_ref().is_some_and(|late| late.uncertain.contains_key(&input.name));
        if is_uncertain {
            check_version(&input.source)?;
        }
        if is_uncertain && input.digest.is_empty() {
            artifacts.absent.push(input);
        } else {
            artifacts.inputs.push(input);
        }
    }
    Ok(())
}

/// Notes in a valid job what each task reads late.
pub(crate) fn resolve(file: &JobFile, spec: &mut JobSpec) -> Result<(), SpecErrors> {
    let of_common = |common: &TaskCommon| -> BTreeSet<Named> {
        let of_job =
            spec.env.iter().filter(|(name, _)| !common.env.contains_key(*name)).map(|(_, text)| text);
        let image = common.process.container.iter().map(|container| &container.image);
        of_job.chain(common.env.values()).chain(image).flat_map(|text| in_template(text)).collect()
    };
    let shared: Vec<_> = spec.commons.iter().map(of_common).collect();
    let (mut all, mut reporters, mut uses) = (BTreeMap::new(), BTreeSet::<TaskNo>::new(), 0);
    let most = USES_MAX.min(WORK_MAX / spec.tasks.len().max(1));
    for (no, ((_, written), task)) in (0..).map(TaskNo).zip(file.tasks.0.iter().zip(&spec.tasks)) {
        let late = of_task(file, spec, (written, task), &shared[task.common as usize])?;
        if late == Late::default() {
            continue;
        }
        uses += (late.tasks.len() + late.inputs.len()).max(1);
        if uses > most {
            let message = format!("a job of this size can use metrics, `optional` and `wait` {most} times");
            let error = SpecError::at(SpecCode::TooLarge, format!("tasks.{}", task.name), message);
            return Err(error
                .hint("write similar tasks as one `array`, or decide in a task before them")
                .into());
        }
        let read = task.inputs().iter().filter(|input| late.inputs.contains(&*input.name));
        reporters.extend(read.map(|input| input.task).chain(late.tasks.iter().copied()));
        all.insert(no, late);
    }
    if !all.is_empty() {
        spec.edit_tasks(
            |no| Some((all.get(&no), reporters.contains(&no))),
            |(late, reports), common| {
                common.late = late.cloned().map(Box::new);
                if *reports {
                    add_if_missing(common, WORKER_0_3);
                }
            },
        );
    }
    Ok(())
}

/// The metrics that the templates of a command name.
fn in_command(command: &Run) -> BTreeSet<Named> {
    match command {
        Run::Shell(text) => in_template(text),
        Run::Exec(words) => words.iter().flat_map(in_template).collect(),
    }
}

fn of_task(
    file: &JobFile,
    spec: &JobSpec,
    (written, task): (&TaskFile, &TaskSpec),
    in_env: &BTreeSet<Named>,
) -> Result<Late, SpecErrors> {
    let error = |code, field: &str, fault: ArtifactFault| -> SpecErrors {
        SpecError::at(code, format!("tasks.{}.{field}", task.name), fault.message).hint(fault.hint).into()
    };
    let in_run = in_command(&task.run);
    let in_resume = spec.common(task).resume_command().map(in_command).unwrap_or_default();
    let question = question(file, written);
    let is_in_command = !in_run.is_empty() || !in_resume.is_empty() || !in_env.is_empty();
    let mut late = Late { is_in_command, question: question.map(str::to_owned), ..Late::default() };
    for (name, input) in &written.inputs {
        let Some(rule) = input.uncertain() else { continue };
        // The optional output of a task is a matter of its `needs`.
        if rule.wait_ms == 0 && task.inputs().iter().any(|own| *own.name == **name) {
            continue;
        }
        let invalid = |fault| error(SpecCode::InvalidValue, &format!("inputs.{name}"), fault);
        if rule.wait_ms > WAIT_MAX_MS {
            let message = format!("`wait` is {}; the maximum is 365d", Millis(rule.wait_ms));
            return Err(invalid(ArtifactFault::invalid(message, "start the job with a trigger instead")));
        }
        if !is_template(input) {
            check_version(input).map_err(invalid)?;
        }
        late.uncertain.insert(name.clone(), rule);
    }
    for (code, field, all) in [
        (SpecCode::InvalidExpression, "when", &in_expression(task.when().unwrap_or_default())),
        (SpecCode::InvalidTemplate, "run", &in_run),
        (SpecCode::InvalidTemplate, crate::checks::resume::RESUME, &in_resume),
        (SpecCode::InvalidTemplate, "env", in_env),
        (SpecCode::InvalidTemplate, "approve.message", &in_template(question.unwrap_or_default())),
    ] {
        for named in all {
            add(&mut late, spec, (written, task), named).map_err(|fault| error(code, field, fault))?;
        }
    }
    Ok(late)
}

fn add(
    late: &mut Late,
    spec: &JobSpec,
    (written, task): (&TaskFile, &TaskSpec),
    named: &Named,
) -> Result<(), ArtifactFault> {
    let Some(of) = named.of.as_deref() else {
        if named.is_input {
            late.inputs.extend(written.inputs.keys().cloned());
        } else {
            late.tasks.extend(task.needs.iter().map(|need| need.task));
        }
        return Ok(());
    };
    let fault = |message: String, hint: &str| Err(ArtifactFault::invalid(message, hint));
    let reporter = if !named.is_input {
        let Some(need) = task.needs.iter().find(|need| *spec.tasks[need.task.0 as usize].name == *of) else {
            return fault(format!("task {of:?} is not a dependency of {:?}", task.name), "add it to `needs`");
        };
        late.tasks.insert(need.task);
        Some(need.task)
    } else if !written.inputs.contains_key(of) {
        return fault(format!("task {:?} has no input {of:?}", task.name), "add it to `inputs`");
    } else if let Some(field) = named.rest.first().filter(|field| *field != "metrics") {
        let hint = format!("write inputs.{of}.metrics.NAME, or has(inputs.{of})");
        return fault(format!("an input has no field {field:?}"), &hint);
    } else {
        late.inputs.insert(of.to_owned());
        task.inputs().iter().find(|input| *input.name == *of).map(|input| input.task)
    };
    match reporter.and_then(|no| spec.task(no)).filter(|it| it.array().is_some() && it.search().is_none()) {
        Some(array) => fault(
            format!("task {:?} is an array, so a metric has no single value", array.name),
            "let a task read its outputs and report the result",
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};

    #[test]
    fn metrics_and_uncertain_inputs_are_checked_at_submission() {
        for (task, why) in [
            ("run: 'x {{ tasks.a.metrics.f1 }}'", "is not a dependency"),
            ("run: x, needs: many, when: 'tasks.many.metrics.f1 > 0.5'", "is an array"),
            ("run: x, when: 'inputs.old.metrics.f1 > 0.5'", "has no input"),
            ("run: x, inputs: {old: m@prod}, when: 'inputs.old.f1 > 0.5'", "has no field"),
            ("run: x, needs: a, when: tasks.a.metrics.f1", "not true or false"),
            ("run: x, inputs: {i: {from: a.o, wait: 1h}}", "need a version"),
            ("run: x, inputs: {i: {from: m@prod, wait: 9000h}}", "the maximum"),
        ] {
            let others = "a: {run: x, outputs: {o: {path: o}}}, many: {run: x, array: 0-3}";
            let text = format!("tasks: {{{others}, b: {{{task}}}}}");
            let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect_err(task);
            assert!(errors.first().message.contains(why), "{task}: {errors:?}");
        }
    }
}
