//! The filters `int` and `float` of templates, with errors that name the value and its parameter.
//! The template engine does the conversion, but reports only "invalid float literal".

use minijinja::value::{Kwargs, Value};
use minijinja::{Environment, Error, ErrorKind, State, filters};

use crate::written_values::ROOTS;

/// Part of each reason of this file.
pub const NEEDS_NUMBER: &str = "needs a number such as";
/// Subject of a reason whose parameter is unknown.
const SUBJECT: &str = "the value";
/// Most characters of a value in a reason.
const SHOWN: usize = 80;

/// Replaces the filters of the engine.
pub(crate) fn add_number_filters(engine: &mut Environment<'static>) {
    engine.add_filter("int", int);
    engine.add_filter("float", float);
}

fn int(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    base: Option<u32>,
    kwargs: Kwargs,
) -> Result<Value, Error> {
    filters::int(state, value, default, base, kwargs).map_err(|e| explained(e, value, "int", "10000"))
}

fn float(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    kwargs: Kwargs,
) -> Result<Value, Error> {
    filters::float(state, value, default, kwargs).map_err(|e| explained(e, value, "float", "0.5"))
}

/// The error for a text that is not a number. Other errors are unchanged.
fn explained(error: Error, value: &Value, filter: &str, example: &str) -> Error {
    match value.as_str() {
        Some(text) if error.kind() == ErrorKind::InvalidOperation && text.parse::<f64>().is_err() => {
            let reason = format!("{SUBJECT} is {}, but `| {filter}` {NEEDS_NUMBER} {example}", quoted(text));
            Error::new(ErrorKind::InvalidOperation, reason)
        }
        _ => error,
    }
}

fn quoted(text: &str) -> String {
    let start: String = text.chars().take(SHOWN).collect();
    let rest = if start.len() < text.len() { "…" } else { "" };
    format!("{start:?}{rest}")
}

/// The reason of a failed conversion, with the parameter of `template` that has the value. `None`
/// for other errors.
pub(crate) fn number_reason(error: &Error, template: &str, context: &Value) -> Option<String> {
    let rest = error.detail().filter(|detail| detail.contains(NEEDS_NUMBER))?.strip_prefix(SUBJECT)?;
    for (root, _) in ROOTS {
        let table = context.get_attr(root).unwrap_or_default();
        for key in table.try_iter().into_iter().flatten() {
            let name = format!("{root}.{key}");
            let value = table.get_item(&key).unwrap_or_default();
            let is_value = |text: &str| rest.starts_with(&format!(" is {},", quoted(text)));
            if value.as_str().is_some_and(is_value) && template.contains(&name) {
                return Some(format!("{name}{rest}"));
            }
        }
    }
    Some(format!("{SUBJECT}{rest}"))
}
