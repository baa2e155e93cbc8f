//! The error for a template without quotes in a list or table in brackets, as in `{run: echo {{ index }}}`.

use super::Place;
use super::brackets::template_without_quotes;

/// The message, the hint and the place of the first such template up to this line of a YAML file.
pub(crate) fn fault(text: &str, last_line: u64) -> Option<(String, String, Place)> {
    let place = template_without_quotes(text, last_line)?;
    let line = usize::try_from(place.0).ok().and_then(|number| text.lines().nth(number.checked_sub(1)?))?;
    let hint = quoted(line, place.1).unwrap_or_else(|| "put the whole text in quotes".to_owned());
    Some(("text that contains `{{` needs quotes".to_owned(), hint, place))
}

/// The entry with the template at `column`, with quotes around its value. `None` if it has quotes itself, or
/// ends in another line.
fn quoted(line: &str, column: u64) -> Option<String> {
    let start = line.char_indices().nth(usize::try_from(column).ok()?.checked_sub(1)?)?.0;
    let begin = line[..start].rfind(['{', '[', ',']).map_or(0, |bracket| bracket + 1);
    let mut end = start;
    loop {
        let rest = &line[end..];
        if rest.starts_with("{{") {
            end += rest.find("}}")? + 2;
        } else if rest.is_empty() || rest.starts_with([',', ']', '}']) {
            break;
        } else {
            end += rest.chars().next().map_or(0, char::len_utf8);
        }
    }
    let entry = line[begin..end].trim();
    let (key, value) = entry.split_once(": ").map_or(("", entry), |(key, value)| (key, value.trim()));
    let separator = if key.is_empty() { "" } else { ": " };
    let is_plain = !value.contains(['"', '\\']);
    is_plain.then(|| format!("write {key}{separator}\"{value}\""))
}

#[cfg(test)]
mod tests {
    use crate::Format;
    use crate::parse;

    #[test]
    fn template_without_quotes_in_a_table_gets_them() {
        for (task, hint) in [
            ("{run: echo {{ params.lr }}}", "write run: \"echo {{ params.lr }}\""),
            (
                "{run: x, env: {A: {{ params.a }}-{{ index }}, B: c}}",
                "write A: \"{{ params.a }}-{{ index }}\"",
            ),
            ("{run: [python, {{ params.file }}]}", "write \"{{ params.file }}\""),
            ("{run: echo \\\"a {{ index }}}", "put the whole text in quotes"),
        ] {
            let text = format!("tasks:\n  b: {{run: \"{{{{ index }}}}\"}}\n  a: {task}\n");
            let errors = parse(text.as_bytes(), Format::Yaml, "x").expect_err(&text);
            let error = errors.first();
            assert_eq!(error.message, "invalid YAML: text that contains `{{` needs quotes", "{task}");
            assert_eq!((error.line, error.hint.as_deref()), (Some(3), Some(hint)), "{task}");
        }
    }
}
