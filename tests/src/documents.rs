//! Compares documents of two versions.

use serde_json::Value;

/// Checks that `found` contains everything that `released` contains. New fields are allowed: a
/// later version may add fields but must not remove any. Texts for people, such as those of a
/// timeline, may be worded differently.
///
/// # Errors
/// The first difference, as text.
pub fn keeps(released: &Value, found: &Value) -> Result<(), String> {
    at("", released, found)
}

fn at(path: &str, released: &Value, found: &Value) -> Result<(), String> {
    match (released, found) {
        (Value::Object(released), Value::Object(found)) => released.iter().try_for_each(|(name, value)| {
            let path = format!("{path}.{name}");
            let found = found.get(name).ok_or_else(|| format!("{path} is missing"))?;
            at(&path, value, found)
        }),
        (Value::Array(released), Value::Array(found)) if released.len() == found.len() => released
            .iter()
            .zip(found)
            .enumerate()
            .try_for_each(|(n, (released, found))| at(&format!("{path}[{n}]"), released, found)),
        (Value::String(_), Value::String(found)) if is_for_people(path) && !found.is_empty() => Ok(()),
        _ if released == found || is_new_default(path, released, found) => Ok(()),
        _ => Err(format!("{path} is {}, and was {}", brief(found), brief(released))),
    }
}

/// Whether the value is a default of the release that has changed, as the changelog says.
fn is_new_default(path: &str, released: &Value, found: &Value) -> bool {
    (path.ends_with(".defaults.preemption") && released == "on" && found == "auto")
        || (path.ends_with(".preempt_across") && *released == true && *found == false)
}

/// Whether the string at this path is a sentence, whose wording and order of names may change.
fn is_for_people(path: &str) -> bool {
    let field = path.rsplit('.').next().unwrap_or_default();
    field == "text" || ["notes[", "warnings[", "not_covered["].iter().any(|list| field.starts_with(list))
}

fn brief(value: &Value) -> String {
    value.to_string().chars().take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn document_comparison_allows_only_new_fields() {
        let event = |text: &str| json!({"text": text});
        assert_eq!(keeps(&event("root submitted it"), &event("submitted by root")), Ok(()));
        assert!(keeps(&event("root submitted it"), &event("")).is_err());
        assert_eq!(keeps(&json!({"not_covered": ["w2, w1"]}), &json!({"not_covered": ["w1, w2"]})), Ok(()));
        assert!(keeps(&json!({"not_covered": ["w2, w1"]}), &json!({"not_covered": []})).is_err());
        let released = json!({"jobs": [{"id": 1, "state": "held"}]});
        assert_eq!(keeps(&released, &json!({"jobs": [{"id": 1, "state": "held", "new": 2}]})), Ok(()));
        for (found, expected) in [
            (json!({"jobs": [{"id": 1}]}), ".jobs[0].state is missing"),
            (json!({"jobs": [{"id": 2, "state": "held"}]}), ".jobs[0].id is 2, and was 1"),
            (json!({"jobs": []}), ".jobs is [], and was [{\"id\":1,\"state\":\"held\"}]"),
        ] {
            assert_eq!(keeps(&released, &found), Err(expected.to_owned()));
        }
    }
}
