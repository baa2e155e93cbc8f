//! Schemas that client generators can read. Some notations of JSON Schema are rejected or misread
//! by openapi-generator or openapi-python-client, and [`ForClients`] replaces them by equal ones.
//! Out of scope: the schema of job files for editors, which keeps its notation.

use schemars::Schema;
use schemars::transform::Transform;
use serde_json::{Map, Value, json};

/// Keywords that describe a schema and stay beside its alternatives.
const ABOUT: [&str; 4] = ["description", "examples", "default", "title"];

/// Replaces the notations of one schema, without its parts.
#[derive(Debug, Clone)]
pub(super) struct ForClients;

impl Transform for ForClients {
    fn transform(&mut self, schema: &mut Schema) {
        let Some(schema) = schema.as_object_mut() else { return };
        list_values(schema);
        name_format(schema);
        open_fields(schema);
        open_items(schema);
        separate_types(schema);
    }
}

/// Lists the values of an enum. With descriptions, `schemars` writes one schema for each value, and
/// clients would then find several matching types.
fn list_values(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    let (mut values, mut about) = (Vec::new(), Vec::new());
    for variant in variants {
        let Some(value) = variant["const"].as_str() else { return };
        if let Some(text) = variant["description"].as_str() {
            about.push(format!("- `{value}`: {}", text.replace('\n', " ")));
        }
        values.push(Value::from(value));
    }
    if !about.is_empty() {
        let own = schema.get("description").and_then(Value::as_str).unwrap_or_default();
        let text = format!("{own}\n\n{}", about.join("\n"));
        schema.insert("description".to_owned(), text.trim().into());
    }
    schema.remove("oneOf");
    schema.insert("type".to_owned(), "string".into());
    schema.insert("enum".to_owned(), values.into());
}

/// Names the formats that generators know. They read an integer of another format as one of 32
/// bits.
fn name_format(schema: &mut Map<String, Value>) {
    let known = match schema.get("format").and_then(Value::as_str) {
        Some("uint32" | "uint64" | "uint") => Some("int64"),
        Some("uint8" | "uint16") => Some("int32"),
        // Only the parser of job files uses these.
        Some(format) if format.starts_with("muster-") => None,
        _ => return,
    };
    // The maximum of 64 bits is too great for the constants of many languages.
    if schema.get("maximum").is_some_and(|maximum| maximum.as_i64().is_none()) {
        schema.remove("maximum");
    }
    match known {
        Some(known) => drop(schema.insert("format".to_owned(), known.into())),
        None => drop(schema.remove("format")),
    }
}

/// Allows unknown fields. Generated clients then send them, and members refuse them by name.
/// Otherwise the clients would drop them silently, and a cancel with a misspelled `queue` would
/// select the jobs of all queues.
fn open_fields(schema: &mut Map<String, Value>) {
    if schema.get("additionalProperties").and_then(Value::as_bool) == Some(false) {
        schema.remove("additionalProperties");
    }
}

/// Allows any items in a list whose items have several types. Clients would need an object for each
/// item. They also cannot read `true` as the schema of any item.
fn open_items(schema: &mut Map<String, Value>) {
    let items = schema.get("items").and_then(Value::as_object);
    if items.and_then(types).is_some() || schema.get("items") == Some(&Value::Bool(true)) {
        schema.insert("items".to_owned(), json!({}));
    }
}

/// Writes a schema with several types as one alternative for each type.
fn separate_types(schema: &mut Map<String, Value>) {
    if let Some(alternatives) = types(schema) {
        schema.retain(|keyword, _| ABOUT.contains(&keyword.as_str()));
        schema.insert("anyOf".to_owned(), alternatives.into());
    }
    if let Some(Value::Array(alternatives)) = schema.get_mut("anyOf") {
        let flat = |one: Value| one.as_object().and_then(types).unwrap_or_else(|| vec![one]);
        *alternatives = std::mem::take(alternatives).into_iter().flat_map(flat).collect();
    }
}

/// A schema for each type. `None` if there is only one type besides null, which all generators
/// read.
fn types(schema: &Map<String, Value>) -> Option<Vec<Value>> {
    let types: Vec<&str> = schema.get("type")?.as_array()?.iter().filter_map(Value::as_str).collect();
    let of = |name: &&str| match (*name, schema.get("items")) {
        ("array", Some(items)) => json!({ "type": "array", "items": items }),
        (name, _) => json!({ "type": name }),
    };
    (types.iter().filter(|name| **name != "null").count() > 1).then(|| types.iter().map(of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_for_clients_has_one_type_in_each_alternative() {
        for (schema, expected) in [
            (
                json!({ "type": ["string", "array"], "items": { "type": "string" }, "description": "d" }),
                json!({
                    "description": "d",
                    "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }]
                }),
            ),
            (
                json!({ "anyOf": [{ "type": ["integer", "string"], "format": "muster-gpus" }, { "$ref": "#/x" }] }),
                json!({ "anyOf": [{ "type": "integer" }, { "type": "string" }, { "$ref": "#/x" }] }),
            ),
            (
                json!({ "type": "array", "items": { "type": ["string", "number"] } }),
                json!({ "type": "array", "items": {} }),
            ),
            (json!({ "type": ["string", "null"] }), json!({ "type": ["string", "null"] })),
            (json!({ "type": "object", "additionalProperties": false }), json!({ "type": "object" })),
            (
                json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": u64::MAX }),
                json!({ "type": "integer", "format": "int64", "minimum": 0 }),
            ),
            (
                json!({
                    "description": "When.",
                    "oneOf": [{ "const": "a", "type": "string", "description": "A\nb." }, { "const": "c" }]
                }),
                json!({ "description": "When.\n\n- `a`: A b.", "type": "string", "enum": ["a", "c"] }),
            ),
        ] {
            let mut changed = Schema::try_from(schema).expect("a schema");
            ForClients.transform(&mut changed);
            assert_eq!(changed.to_value(), expected);
        }
    }
}
