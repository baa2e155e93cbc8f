//! Finds a schema that names fields, but accepts any value that is no object.

use super::mistakes::{Certainty, Mistakes, distinct_tasks};
use muster_model::artifacts::contract::{DataFormat, SchemaSource};
use muster_model::jobs::job_spec::JobSpec;

/// Keywords that can restrict the type.
const TYPING: [&str; 9] = ["type", "$ref", "allOf", "anyOf", "oneOf", "not", "if", "enum", "const"];

pub(super) fn find(spec: &JobSpec, found: &mut Mistakes<'_>) {
    for task in distinct_tasks(spec) {
        let Some(contracts) = &spec.common(task).process.contracts else { continue };
        for (name, contract) in contracts.by_output() {
            let Some(SchemaSource::Inline(schema)) = &contract.schema else { continue };
            let output = task.outputs().iter().find(|output| *output.name == *name);
            // A row of a table is always an object.
            let format = contract.format.or_else(|| DataFormat::of_name(&output?.path));
            let is_json = matches!(format, Some(DataFormat::Json | DataFormat::Jsonl));
            let is_open =
                schema.contains_key("required") && !TYPING.iter().any(|key| schema.contains_key(*key));
            if is_json && is_open {
                let field = format!("tasks.{}.outputs.{name}.schema", task.name);
                let fault = "`required` without `type` accepts null, numbers and lists";
                found.add(Certainty::Certain, field, fault, "add `type: object`");
            }
        }
    }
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
