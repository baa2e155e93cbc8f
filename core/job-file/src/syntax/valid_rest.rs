//! Checks the valid rest of a file whose structure has errors, so that one run reports all errors.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::tree::{Kind, Node};
use crate::error::{SpecCode, SpecError};
use crate::file::JobFile;
use crate::resolve::resolve;

/// Errors of `root` besides those in its structure, which are `known`. Errors that may only be
/// consequences of a known one are left out.
pub(crate) fn faults(root: &Node, known: &[SpecError]) -> Vec<SpecError> {
    let faulty: BTreeSet<&str> = known.iter().filter_map(|error| error.field.as_deref()).collect();
    // Without a field, the whole file is invalid.
    if faulty.is_empty() {
        return Vec::new();
    }
    let Some(Value::Object(mut job)) = json(root, "", &faulty) else { return Vec::new() };
    if let Some(Value::Object(tasks)) = job.get_mut("tasks") {
        for (name, task) in tasks {
            let path = format!("tasks.{name}");
            let is_faulty = faulty.iter().any(|field| {
                field.strip_prefix(path.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            });
            if let (true, Value::Object(fields)) = (is_faulty, task) {
                fields.entry("run").or_insert_with(|| "true".into());
            }
        }
    }
    let Ok(job) = super::parse::json::<JobFile>(&Value::Object(job).to_string()) else { return Vec::new() };
    if super::imports::unresolved(&job).is_some() {
        return Vec::new();
    }
    // Without the faulty fields, correct settings would look like mistakes.
    let Err(errors) = resolve(&job, None) else { return Vec::new() };
    let is_consequence = |error: &SpecError| {
        let field = error.field.as_deref().unwrap_or_default();
        (error.code == SpecCode::MissingField && faulty.iter().any(|known| known.starts_with(field)))
            || uses_removed(error, field, &faulty)
            // The list has lost a faulty item.
            || faulty.iter().any(|known| known.strip_prefix(field).is_some_and(|rest| rest.starts_with('[')))
            || faulty.iter().any(|known| field.starts_with(known))
            || (field == "ignore" && faulty.contains("workdir"))
    };
    errors.0.into_iter().filter(|error| !is_consequence(error)).collect()
}

/// Whether the error in `field` may be about a parameter, array, output or need that was removed
/// because it is faulty.
fn uses_removed(error: &SpecError, field: &str, faulty: &BTreeSet<&str>) -> bool {
    let has = |part: &str| faulty.iter().any(|known| known.contains(part));
    let has_param = || faulty.iter().any(|known| known.starts_with("params"));
    // A template names the parameter that it uses. Of the arrays, it uses that of its own task.
    let in_template = || {
        let task = field.rsplit_once('.').map_or(field, |(task, _)| task);
        faulty.iter().any(|known| known.starts_with("params") && error.message.contains(known))
            || has(&format!("{task}.array"))
            || has(&format!("{task}.search"))
    };
    match error.code {
        SpecCode::UnknownOutput => has(".outputs"),
        SpecCode::UnknownParam | SpecCode::InvalidArray => has_param(),
        SpecCode::InvalidTemplate => in_template(),
        SpecCode::InvalidExpression => has_param() || has(".needs") || has(".inputs"),
        _ => false,
    }
}

/// The value at `path` without its faulty parts. `None` if the value itself is faulty.
fn json(node: &Node, path: &str, faulty: &BTreeSet<&str>) -> Option<Value> {
    let is_task = path.strip_prefix("tasks.").is_some_and(|name| !name.contains('.'));
    if faulty.contains(path) {
        // Other tasks may need it.
        return is_task.then(|| Value::Object(Map::new()));
    }
    // These tables have text, and the parsers restore the text of other values.
    let is_text =
        ["env.", "labels."].iter().any(|part| path.starts_with(part) || path.contains(&format!(".{part}")));
    let scalar = |value: Value| if is_text { Value::String(value.to_string()) } else { value };
    Some(match &node.kind {
        Kind::Null => Value::Null,
        Kind::Bool(truth) => scalar(Value::Bool(*truth)),
        Kind::Integer(number) => scalar(i64::try_from(*number).ok()?.into()),
        Kind::Float(number) => scalar((*number).into()),
        Kind::Text(text) => Value::String(text.clone()),
        Kind::List(items) => {
            let items = items.iter().enumerate();
            Value::Array(items.filter_map(|(i, item)| json(item, &format!("{path}[{i}]"), faulty)).collect())
        }
        Kind::Table(entries) => {
            let mut map = Map::new();
            for entry in entries {
                let at = if path.is_empty() { entry.key.clone() } else { format!("{path}.{}", entry.key) };
                if let Some(value) = json(&entry.value, &at, faulty) {
                    map.insert(entry.key.clone(), value);
                }
            }
            Value::Object(map)
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};

    #[test]
    fn list_with_a_faulty_item_is_not_called_empty() {
        let text = "tasks: {a: {run: x, elastic: {min: 1, max: 2, sizes: [-1]}}}";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect_err("errors");
        let fields: Vec<_> = errors.0.iter().filter_map(|e| e.field.as_deref()).collect();
        assert_eq!(fields, ["tasks.a.elastic.sizes[0]"]);
    }

    #[test]
    fn all_errors_are_reported_at_once() {
        let text = "name: Big\npriority: 101\nenv: {A: 1}\ntasks:\n  a: {rnu: x}\n  b: {run: x, needs: [c], timeout: 0}\n";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &["n=1"]).expect_err("errors");
        let fields: Vec<_> = errors.0.iter().map(|e| (e.line, e.field.as_deref())).collect();
        assert_eq!(
            fields,
            [
                (Some(1), Some("name")),
                (Some(2), Some("priority")),
                (Some(5), Some("tasks.a.rnu")),
                (Some(6), Some("tasks.b.timeout")),
                (Some(6), Some("tasks.b.needs[0]")),
            ]
        );
        // Templates are checked, except those that use the faulty array.
        let text =
            "tasks:\n  a: {run: \"{{ params.x }}\", outputs: 3}\n  b: {run: \"{{ index }}\", array: 7}\n";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect_err("errors");
        let fields: Vec<_> = errors.0.iter().filter_map(|e| e.field.as_deref()).collect();
        assert_eq!(fields, ["tasks.a.outputs", "tasks.a.run", "tasks.b.array"]);
        let text = "tasks: {a: {run: x, timeout: 0}}";
        let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &["n=1"]).expect_err("errors");
        let shown: Vec<String> = errors.0.iter().map(ToString::to_string).collect();
        assert_eq!(shown[0], "the job has no parameter \"n\"");
        assert!(shown[1].starts_with("x.yaml:1: tasks.a.timeout: "), "{shown:?}");
    }
}
