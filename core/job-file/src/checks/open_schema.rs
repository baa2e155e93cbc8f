//! Finds a schema that names fields, but accepts any value that is no object.

use super::mistakes::{Certainty, Mistakes, distinct_tasks};
use muster_model::artifacts::contract::{Contract, DataFormat, SchemaSource};
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use serde_json::{Map, Value};

/// Keywords that can restrict the type.
const TYPING: [&str; 9] = ["type", "$ref", "allOf", "anyOf", "oneOf", "not", "if", "enum", "const"];
pub const FAULT: &str = "`required` without `type` accepts null, numbers and lists";
pub const CORRECTION: &str = "add `type: object`";

/// Finds such schemas in the job file. The member that takes the submission reads those of the workdir.
pub(super) fn find(spec: &JobSpec, found: &mut Mistakes<'_>) {
    for task in distinct_tasks(spec) {
        let Some(contracts) = &spec.common(task).process.contracts else { continue };
        for (name, contract) in contracts.by_output() {
            let Some(SchemaSource::Inline(schema)) = &contract.schema else { continue };
            if checks_json(task, &name, &contract) && is_open(schema) {
                let field = format!("tasks.{}.outputs.{name}.schema", task.name);
                found.add(Certainty::Certain, field, FAULT, CORRECTION);
            }
        }
    }
}

/// Whether the schema of this output gets any JSON value. A row of a table is always an object.
#[must_use]
pub fn checks_json(task: &TaskSpec, output: &str, contract: &Contract) -> bool {
    let output = task.outputs().iter().find(|it| &*it.name == output);
    let format = contract.format.or_else(|| DataFormat::of_name(&output?.path));
    matches!(format, Some(DataFormat::Json | DataFormat::Jsonl))
}

/// Whether the schema requires fields, but no object.
#[must_use]
pub fn is_open(schema: &Map<String, Value>) -> bool {
    schema.contains_key("required") && !TYPING.iter().any(|key| schema.contains_key(*key))
}

#[cfg(test)]
mod tests {
    use crate::checks::mistakes::tests::assert_verdict;

    #[test]
    fn schema_with_required_needs_a_type_unless_it_checks_rows() {
        for (output, expected) in [
            ("path: m.json, schema: {required: [f1]}", "error: tasks.a.outputs.m.schema"),
            ("path: m, format: jsonl, schema: {required: [f1]}", "error: tasks.a.outputs.m.schema"),
            ("path: m.json, schema: {type: object, required: [f1]}", ""),
            ("path: m.csv, schema: {required: [f1]}", ""),
        ] {
            assert_verdict(&format!("tasks: {{a: {{run: x, outputs: {{m: {{{output}}}}}}}}}"), expected);
        }
    }
}
