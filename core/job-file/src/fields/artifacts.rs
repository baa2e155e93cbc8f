//! Inputs and outputs of a task. Checks that names exist, that paths stay below the output
//! directory, and adds the tasks that produce the inputs to `needs`.

use std::collections::BTreeMap;

use super::catalog;
use crate::checks::names;
use crate::error::{SpecCode, SpecError};
use crate::fields::policy::RuleFile;
use crate::file::{JobFile, OutputFile, TaskFile};
use crate::late::InputFile;
use crate::resolve::Resolver;
use muster_model::artifacts::artifact::OF_RANK;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::artifacts::task_artifacts;
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{InputSpec, JobSpec, Need, NeedWhen, OutputSpec, TaskSpec};
use muster_model::stored::constraints::{WORKER_0_6, add_if_missing};

impl Resolver<'_> {
    /// Resolves the inputs. A task that produces one of them is added to `needs`.
    pub(crate) fn inputs(
        &mut self,
        number: u32,
        name: &str,
        task: &TaskFile,
        needs: &mut Vec<Need>,
    ) -> Vec<InputSpec> {
        let mut inputs = Vec::new();
        let mut variables = BTreeMap::new();
        let written_needs = needs.len();
        for (input, source) in &task.inputs {
            let path = || format!("tasks.{name}.inputs.{input}");
            if let Some(message) = names::artifact_fault("input", input) {
                self.faults.push(SpecError::at(SpecCode::InvalidName, path(), message));
            }
            if let Some(other) = variables.insert(task_artifacts::variable(input), input) {
                let message = format!(
                    "inputs \"{other}\" and \"{input}\" would both set $MUSTER_INPUT_{}",
                    task_artifacts::variable(input)
                );
                self.faults.push(SpecError::at(SpecCode::Duplicate, path(), message));
            }
            if catalog::is_external(source) {
                continue;
            }
            let Some((producer, output)) = source.split_once('.') else {
                let error = SpecError::at(
                    SpecCode::InvalidValue,
                    path(),
                    format!("\"{source}\" does not name an output of a task"),
                );
                self.faults.push(error.hint("write TASK.OUTPUT, as in prepare.data, or COLLECTION@latest; `muster artifact put` uploads local files"));
                continue;
            };
            let Some(&found) = self.numbers.get(producer) else {
                let error = SpecError::at(
                    SpecCode::UnknownTask,
                    path(),
                    format!("input \"{input}\" refers to task \"{producer}\", which does not exist"),
                );
                let hint = self.other_tasks(name, producer);
                self.faults.push(error.hint(hint));
                continue;
            };
            let best =
                output.strip_prefix("best.").filter(|_| self.file.tasks.0[found as usize].1.search.is_some());
            let output = best.unwrap_or(output);
            let outputs = &self.file.tasks.0[found as usize].1.outputs;
            if !outputs.contains_key(output) {
                let mut error = SpecError::at(
                    SpecCode::UnknownOutput,
                    path(),
                    format!("task \"{producer}\" has no output \"{output}\""),
                );
                let known: Vec<&str> = outputs.keys().map(String::as_str).collect();
                error.hint = Some(match known.as_slice() {
                    [] => format!("declare it: outputs: {{{output}: {{path: …}}}} in task \"{producer}\""),
                    known => format!("its outputs are: {}", known.join(", ")),
                });
                self.faults.push(error.nearest(output, known));
                continue;
            }
            if found == number {
                self.faults.push(SpecError::at(
                    SpecCode::Cycle,
                    path(),
                    format!("task \"{name}\" reads its own output"),
                ));
                continue;
            }
            if !needs.iter().any(|n| n.task.0 == found) {
                needs.push(Need { task: TaskNo(found), when: NeedWhen::Unsaid });
            }
            inputs.push(InputSpec {
                name: input.as_str().into(),
                task: TaskNo(found),
                output: output.into(),
                is_best: best.is_some(),
                is_items: false,
                is_own: source.is_own(),
            });
        }
        if task.inputs.values().any(InputFile::is_optional) {
            // What the user has written in `needs` stays a condition, unless the rule accepts any end anyway.
            let open = match task.rule.or(self.file.defaults.as_ref().and_then(|defaults| defaults.rule)) {
                Some(RuleFile::AllDone) => 0,
                None | Some(RuleFile::AllSuccess) => written_needs,
                Some(_) => needs.len(),
            };
            accept_any_end(task, &inputs, &mut needs[open..]);
        }
        inputs
    }

    /// Checks and converts the outputs.
    pub(crate) fn outputs(&mut self, name: &str, task: &TaskFile) -> Vec<OutputSpec> {
        let mut outputs = Vec::new();
        for (output, file) in &task.outputs {
            let path = || format!("tasks.{name}.outputs.{output}");
            if let Some(message) = names::artifact_fault("output", output) {
                self.faults.push(SpecError::at(SpecCode::InvalidName, path(), message));
            }
            let written = names::below_output_dir(&file.path);
            if file.changed {
                if let Some(message) = changed_fault(file, self.file) {
                    self.faults.push(SpecError::at(
                        SpecCode::InvalidValue,
                        format!("{}.changed", path()),
                        message,
                    ));
                }
            } else if let Some(message) = names::path_fault(written) {
                let error = SpecError::at(SpecCode::InvalidValue, format!("{}.path", path()), message);
                let hint = if written.contains(['*', '?']) || written == "." {
                    "write the files into a directory, and name the directory here"
                } else {
                    "use a relative path: `path: data.npz` means $MUSTER_OUTPUT_DIR/data.npz, or data.npz in the working directory"
                };
                self.faults.push(error.hint(hint));
            }
            if let Some(message) = file.per_rank.then(|| per_rank_fault(output, task)).flatten() {
                self.faults.push(SpecError::at(
                    SpecCode::InvalidValue,
                    format!("{}.per_rank", path()),
                    message,
                ));
            }
            let is_per_rank = file.per_rank;
            outputs.push(OutputSpec { name: output.as_str().into(), path: written.into(), is_per_rank });
        }
        outputs
    }
}

/// Lets a task run after any end of the tasks from which it reads only optional inputs.
fn accept_any_end(task: &TaskFile, inputs: &[InputSpec], needs: &mut [Need]) {
    for need in needs.iter_mut().filter(|need| need.when == NeedWhen::Unsaid) {
        let mut read = inputs.iter().filter(|input| input.task == need.task).peekable();
        if read.peek().is_some() && read.all(|input| task.inputs[&*input.name].is_optional()) {
            need.when = NeedWhen::Finished;
        }
    }
}

/// Why an output cannot consist of the changed files of the working directory.
fn changed_fault(output: &OutputFile, job: &JobFile) -> Option<&'static str> {
    if output.path != CHANGED_FILES {
        Some("`changed` applies to the whole working directory; write `path: .`")
    } else if job.directory.is_some() {
        Some("other programs also change the files in a shared `directory`; name the result in `path`")
    } else if output.contract().is_some() {
        Some("changed files cannot have a contract; give the checked file an output of its own")
    } else {
        None
    }
}

/// Gives a task that stores its changed files the constraint that stored hashes have for it.
pub(crate) fn mark_changed_files(spec: &mut JobSpec) {
    let has_them = |task: &&TaskSpec| task.outputs().iter().any(|output| &*output.path == CHANGED_FILES);
    for task in spec.tasks.iter().filter(has_them) {
        add_if_missing(&mut spec.commons[task.common as usize], WORKER_0_6);
    }
}

/// Why the ranks of a task cannot each store this output.
fn per_rank_fault(output: &str, task: &TaskFile) -> Option<String> {
    let part = format!("{output}{OF_RANK}");
    if task.has_indices() {
        Some("an array cannot have an output per rank; send the data to rank 0".to_owned())
    } else if task.outputs.get(output)?.publish.is_some() {
        Some(
            "an output per rank cannot be published; join the parts in a task that publishes them".to_owned(),
        )
    } else {
        let other = task.outputs.keys().find(|other| other.starts_with(&part))?;
        Some(format!("the parts are named {part}0 and so on; rename the output {other}"))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};
    use muster_model::stored::constraints::{WORKER_0_3, WORKER_0_6};

    #[test]
    fn changed_files_are_the_whole_own_directory_on_a_new_worker() {
        let load = |text: &str| load(format!("run: x\n{text}").as_bytes(), Format::Yaml, "x", &[] as &[&str]);
        let (_, checked) = load("outputs: {all: {path: ., changed: true}}").expect("a job");
        assert_eq!(checked.spec.commons[0].constraints, [WORKER_0_3, WORKER_0_6]);
        for text in [
            "outputs: {all: {path: .}}",
            "outputs: {all: {path: out, changed: true}}",
            "outputs: {all: {path: ., changed: true, rows: 3}}",
            "outputs: {all: {path: ., changed: true}}\ndirectory: /shared",
        ] {
            assert!(load(text).is_err(), "{text}");
        }
    }
}
