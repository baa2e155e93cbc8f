//! Parameters in templates are read as the expression uses them, as [`param_use`](crate::param_use) does
//! for `when:`. YAML reads `08` and `no` as text. Without a conversion, `params.month * 2` would repeat the
//! text, and `"--amp" if params.amp` would always insert the option.
//!
//! The conversions are filters that are added to the text of the template. Out of scope: the notation of
//! inserted values, see [`written_values`](crate::written_values).

use minijinja::Environment;
use minijinja::value::{Serde, Value};

use crate::written_values::{ROOTS, rewritten, tokens};
use muster_model::values::json_text::notation;

/// Longest expression that is converted, in bytes. The work grows with the square of the length.
const LONGEST: usize = 4_096;
/// Most elements of a list that is converted. It bounds the memory for a list such as `[1] * 50000000`.
const LONGEST_LIST: usize = 100_000;

/// The type as which an expression uses a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Number,
    Truth,
    Text,
}

/// Adds the filters that [`read_as_used`] names.
pub(crate) fn add_filters(engine: &mut Environment<'static>) {
    engine.add_filter("used_as_number", as_number);
    engine.add_filter("used_as_numbers", as_numbers);
    engine.add_filter("used_as_truth", as_truth);
}

/// The number of a text. Other values stay as they are.
fn as_number(value: &Value) -> Value {
    let number = value.as_str().and_then(notation).filter(serde_json::Value::is_number);
    number.map_or_else(|| value.clone(), |number| Value::from(Serde(number)))
}

/// The numbers of a list that mixes numbers with texts such as `06`. Without a conversion, each text would
/// be greater than each number. Other values stay as they are, so that `[01, 02]` keeps its zeros.
fn as_numbers(value: &Value) -> Value {
    let items = || value.try_iter().into_iter().flatten();
    if value.len().is_some_and(|count| count <= LONGEST_LIST) && items().any(|item| item.is_number()) {
        let numbers: Vec<Value> = items().map(|item| as_number(&item)).collect();
        if numbers.iter().all(Value::is_number) {
            return Value::from(numbers);
        }
    }
    value.clone()
}

/// The truth value of a text. Other values stay as they are.
fn as_truth(value: &Value) -> Value {
    match value.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("yes" | "on" | "true") => Value::from(true),
        Some("no" | "off" | "false") => Value::from(false),
        _ => value.clone(),
    }
}

/// The template in which each parameter is converted to the type of its use. `None` if there is nothing to
/// convert.
pub(crate) fn read_as_used(template: &str) -> Option<String> {
    rewritten(template, converted)
}

fn converted(expression: &str) -> Option<String> {
    if expression.len() > LONGEST {
        return None;
    }
    let mut pieces = tokens(expression)?;
    let places: Vec<usize> = (0..pieces.len()).filter(|at| !pieces[*at].trim().is_empty()).collect();
    let words: Vec<&str> = places.iter().map(|at| pieces[*at]).collect();
    let mut changes: Vec<(usize, String)> = Vec::new();
    let mut in_condition = false;
    for (start, word) in words.iter().enumerate() {
        in_condition = *word == "if" || (in_condition && *word != "else");
        if matches!(words[..=start], [.., "|", "max" | "min" | "sort" | "sum"]) {
            changes.push((places[start], format!("used_as_numbers|{word}")));
        }
        let Some((name, written)) = ROOTS.into_iter().find(|(name, _)| name == word) else { continue };
        let end = end_of_path(&words, start)?;
        let (before, path, after) = (&words[..start], &words[start..end], &words[end..]);
        // A field of another value, the whole table, or the input of a filter, a test or a call.
        if before.last() == Some(&".") || path.len() == 1 || matches!(after, ["|" | "is" | "(", ..]) {
            continue;
        }
        // `"--mode " ~ params.mode if params.mode` asks whether the text is empty.
        let is_flag =
            is_tested(before, after, in_condition) && !before.windows(path.len()).any(|w| w == path);
        let (root, filter) = match operand_use(before, after).or(is_flag.then_some(Use::Truth)) {
            Some(Use::Number) => (name, "used_as_number"),
            Some(Use::Truth) => (name, "used_as_truth"),
            Some(Use::Text) => (written, "string"),
            None => continue,
        };
        changes.push((places[start], format!("({root}")));
        changes.push((places[end - 1], format!("{}|{filter})", words[end - 1])));
    }
    for (at, text) in &changes {
        pieces[*at] = text.as_str();
    }
    (!changes.is_empty()).then(|| pieces.concat())
}

/// Position after a path such as `params.rates[0]`. `None` if a bracket is not closed.
fn end_of_path(words: &[&str], start: usize) -> Option<usize> {
    let (mut end, mut depth) = (start + 1, 0_usize);
    loop {
        match (&words[end..], depth) {
            (["[", ..], _) => depth += 1,
            ([".", _, ..], 0) => end += 1,
            (_, 0) => return Some(end),
            (["]", ..], _) => depth -= 1,
            ([], _) => return None,
            _ => {}
        }
        end += 1;
    }
}

/// Whether the value between these words is a condition of its own.
fn is_tested(before: &[&str], after: &[&str], in_condition: bool) -> bool {
    let after = match (before, after) {
        ([.., "("], [")", rest @ ..]) => rest,
        _ => after,
    };
    let begins = match before.iter().rev().copied().find(|word| *word != "(") {
        Some("if" | "not") => true,
        // Outside of a condition, `params.mode or "fast"` inserts the value.
        Some("and" | "or") => in_condition,
        _ => false,
    };
    begins && matches!(after, [] | ["else" | "and" | "or" | ")", ..])
}

/// The type that the operators around a value need. `None` if any type may be meant.
fn operand_use(before: &[&str], after: &[&str]) -> Option<Use> {
    let left = match before {
        [.., other, operator] => needed_by(operator, constant(other)),
        [operator] => needed_by(operator, None),
        [] => None,
    };
    let right = match after {
        ["in", "[", list @ ..] | ["not", "in", "[", list @ ..] => {
            let items = list.iter().copied().take_while(|word| *word != "]");
            let mut kinds = items.filter(|word| !matches!(*word, "," | ".")).map(constant);
            let first = kinds.next().flatten();
            first.filter(|_| kinds.all(|kind| kind == first))
        }
        [operator, _, "|", ..] => needed_by(operator, None),
        [operator, other, ..] => needed_by(operator, constant(other)),
        _ => None,
    };
    // A calculation comes before a comparison.
    if right == Some(Use::Number) { right } else { left.or(right) }
}

/// The type that `operator` needs if its other operand has the type `other`.
fn needed_by(operator: &str, other: Option<Use>) -> Option<Use> {
    match operator {
        "*" | "/" | "-" => Some(Use::Number),
        "%" | "<" | ">" | "<=" | ">=" => (other != Some(Use::Text)).then_some(Use::Number),
        "+" => other.filter(|kind| *kind == Use::Number),
        "==" | "!=" => other,
        _ => None,
    }
}

/// The type of an operand that begins or ends with `word`. `None` if it is unknown.
fn constant(word: &str) -> Option<Use> {
    match word {
        "true" | "True" | "false" | "False" => Some(Use::Truth),
        "index" | "-" => Some(Use::Number),
        _ if word.starts_with(['"', '\'']) => Some(Use::Text),
        _ => word.starts_with(|c: char| c.is_ascii_digit()).then_some(Use::Number),
    }
}
