//! Problems for values and names that `serde` rejects, in the words of the API. Its own messages are about
//! variants and fields.

use super::problem::Problem;
use muster_model::values::nearest::nearest;

/// The error of `serde` for a text that is no whole number.
pub(super) const NO_NUMBER: &str = "invalid digit found in string";
/// The end of the error of `serde` for a text that is no truth value.
pub(super) const NO_TRUTH: &str = "expected \"true\", \"on\" or \"false\"";
const LIST: &str = "a list";

/// Where the value was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Query,
    Body,
}

/// The problem for a rejected value. `path` is its place, such as `state[0]`, and `value` its text, if
/// known.
#[must_use]
pub fn problem(place: Place, path: &str, message: &str, value: Option<&str>) -> Problem {
    let name = path.split('[').next().unwrap_or_default();
    let what = match place {
        Place::Query => "parameter",
        Place::Body => "field",
    };
    // The rejected word and then the known ones are in backticks.
    let mut words = message.split('`').skip(1).step_by(2);
    if let Some(kind) =
        ["unknown variant `", "unknown field `"].iter().find(|kind| message.starts_with(**kind))
    {
        let given = words.next().unwrap_or_default();
        let name = if kind.contains("variant") { name } else { what };
        let known: Vec<&str> = words.collect();
        let problem = Problem::bad_request(format!("{name} {given:?} does not exist"));
        return match nearest(given, known.iter().copied()) {
            Some(near) => problem.hint(format!("did you mean {near:?}?")),
            None if known.is_empty() => problem,
            None => problem.hint(format!("use {}", known.join(", "))),
        };
    }
    let wanted = if message == NO_NUMBER {
        Some("a whole number")
    } else if message.ends_with(NO_TRUTH) {
        Some("true or false")
    } else {
        None
    };
    if let (Some(wanted), Some(value)) = (wanted, value) {
        return Problem::bad_request(format!("{name}: {value:?} is not {wanted}"));
    }
    if place == Place::Body
        && let Some(problem) = other_type(path, message)
    {
        return problem;
    }
    let message = if matches!(path, "." | "?") { message.to_owned() } else { format!("{path}: {message}") };
    Problem::bad_request(match place {
        Place::Query => format!("invalid query: {message}"),
        Place::Body => format!("cannot read the body: {message}"),
    })
}

/// The problem for a value of another type, such as a text instead of a list. `None` if `message`
/// is about something else.
fn other_type(path: &str, message: &str) -> Option<Problem> {
    let message = message.rsplit_once(" at line ").map_or(message, |(message, _)| message);
    let (found, expected) = message.strip_prefix("invalid type: ")?.rsplit_once(", expected ")?;
    let expected = word(expected)?;
    // A text is in quotes, and the others are in backticks.
    let value = found.strip_prefix("string ").or_else(|| found.split('`').nth(1));
    let shown = value.or_else(|| word(found)).unwrap_or(found);
    let problem = Problem::bad_request(format!("{path}: {shown} is not {expected}"));
    Some(match value {
        Some(value) if expected == LIST => problem.hint(format!("write [{value}]")),
        _ => problem,
    })
}

/// The word of the API for a type of `serde`.
fn word(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "sequence" | "a sequence" => LIST,
        "map" | "a map" => "an object",
        "a boolean" => "true or false",
        "a string" => "a text",
        "f64" => "a number",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_are_described_with_the_known_ones() {
        let states = "unknown variant `fialed`, expected one of `pending`, `failed`";
        let fields = "unknown field `x`, expected `limit` or `state`";
        let truth = r#"invalid value: string "a", expected "true", "on" or "false""#;
        for (path, message, value, detail, hint) in [
            ("state[0]", states, None, "state \"fialed\" does not exist", Some("did you mean \"failed\"?")),
            (".", fields, None, "parameter \"x\" does not exist", Some("use limit, state")),
            ("limit", "invalid digit found in string", Some("a"), "limit: \"a\" is not a whole number", None),
            ("hold", truth, Some("a"), "hold: \"a\" is not true or false", None),
            ("limit", "it is bad", Some("a"), "invalid query: limit: it is bad", None),
        ] {
            let problem = problem(Place::Query, path, message, value);
            let found = (problem.doc().detail.as_str(), problem.doc().hint.as_deref());
            assert_eq!(found, (detail, hint), "{message}");
        }
    }

    #[test]
    fn invalid_type_in_a_body_is_described_without_words_of_the_parser() {
        for (message, detail, hint) in [
            (
                r#"string "held", expected a sequence"#,
                r#"x: "held" is not a list"#,
                Some(r#"write ["held"]"#),
            ),
            ("integer `5`, expected a sequence", "x: 5 is not a list", Some("write [5]")),
            ("map, expected a sequence", "x: an object is not a list", None),
            ("integer `5`, expected a string", "x: 5 is not a text", None),
            ("null, expected a boolean", "x: null is not true or false", None),
            ("map, expected f64", "x: an object is not a number", None),
        ] {
            let message = format!("invalid type: {message} at line 1 column 20");
            let problem = problem(Place::Body, "x", &message, None);
            let found = (problem.doc().detail.as_str(), problem.doc().hint.as_deref());
            assert_eq!(found, (detail, hint), "{message}");
        }
    }
}
