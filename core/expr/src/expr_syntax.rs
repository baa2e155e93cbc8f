//! What is wrong with an expression that the CEL parser rejects, in the words of a user: a missing value, an
//! operator of another language, an open quote.

/// Operators after which a value follows, longest first.
const OPERATORS: [&str; 16] =
    ["==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "-", "*", "/", "%", "!", "?", ":"];
/// Operators before which a value is required, longest first.
const BINARY: [&str; 12] = ["==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "*", "/", "%"];
/// Operators of other languages, with those of CEL.
const FOREIGN: [(&str, &str); 10] = [
    ("===", "=="),
    ("!==", "!="),
    ("<>", "!="),
    ("and", "&&"),
    ("or", "||"),
    ("not", "!"),
    ("is", "=="),
    ("AND", "&&"),
    ("OR", "||"),
    ("NOT", "!"),
];

/// What is wrong with `text`. `message` is the first error of the parser.
pub(crate) fn fault(text: &str, message: &str) -> String {
    let trimmed = text.trim();
    if trimmed.is_empty() {
        return "it is empty".to_owned();
    }
    let (outside, open_quote) = outside_quotes(trimmed);
    if let Some(quote) = open_quote {
        return format!("the closing {quote} is missing");
    }
    if let Some((foreign, own)) = foreign_operator(&outside) {
        return format!("`{foreign}` is not an operator; use `{own}`");
    }
    if let Some(c) = single_operator(&outside) {
        return format!("`{c}` is not an operator; use `{c}{c}`");
    }
    if outside.ends_with('.') {
        return "after the last `.` a name is missing".to_owned();
    }
    if let Some(operator) = OPERATORS.iter().find(|operator| outside.ends_with(*operator)) {
        return format!("after `{operator}` a value is missing");
    }
    if outside.ends_with(" in") {
        return "after `in` a list is missing".to_owned();
    }
    if let Some(operator) = BINARY.iter().find(|operator| outside.starts_with(*operator)) {
        return format!("before `{operator}` a value is missing");
    }
    let line = message.lines().next().unwrap_or_default().trim().trim_start_matches("Syntax error: ");
    plain(line).chars().take(200).collect()
}

/// The parser's message without the names of its grammar.
fn plain(message: &str) -> String {
    let quoted = |text: &str| text.split('\'').nth(1).unwrap_or_default().to_owned();
    if let Some(missing) = message.strip_prefix("missing ") {
        return format!("`{}` is missing", quoted(missing));
    }
    let input = ["mismatched input ", "extraneous input ", "no viable alternative at input "]
        .into_iter()
        .find_map(|start| message.strip_prefix(start));
    match input.map(quoted) {
        Some(input) if input.is_empty() || input.ends_with("<EOF>") => "it is incomplete".to_owned(),
        Some(input) => format!("unexpected `{input}`"),
        None => message.replace("token recognition error at: ", "unexpected text "),
    }
}

/// The text with `_` for each character in quotes, and the quote that is not closed.
fn outside_quotes(text: &str) -> (String, Option<char>) {
    let mut quote: Option<char> = None;
    let mut is_escaped = false;
    let mut outside = String::with_capacity(text.len());
    for c in text.chars() {
        let is_text = quote.is_some();
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(_) if c == '\\' => is_escaped = true,
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if "'\"`".contains(c) => quote = Some(c),
            None => {}
        }
        outside.push(if is_text || quote.is_some() { '_' } else { c });
    }
    (outside, quote)
}

/// The first operator of another language, with that of CEL.
fn foreign_operator(outside: &str) -> Option<(&'static str, &'static str)> {
    let is_symbol = |c: char| "=!<>".contains(c);
    let symbols = outside.split(|c| !is_symbol(c));
    let words = outside.split_whitespace();
    symbols.chain(words).find_map(|part| FOREIGN.into_iter().find(|(foreign, _)| *foreign == part))
}

/// The first `=`, `&` or `|` that should be doubled.
fn single_operator(outside: &str) -> Option<char> {
    let mut before = ' ';
    let mut chars = outside.chars().peekable();
    while let Some(c) = chars.next() {
        let is_comparison = c == '=' && "!<>".contains(before);
        if "=&|".contains(c) && before != c && chars.peek() != Some(&c) && !is_comparison {
            return Some(c);
        }
        before = c;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expression_error_names_the_missing_part() {
        for (text, expected) in [
            ("tasks.a.state ==", "after `==` a value is missing"),
            ("tasks.a.state == 'x' && ", "after `&&` a value is missing"),
            ("tasks.a.total in", "after `in` a list is missing"),
            ("tasks.a.", "after the last `.` a name is missing"),
            ("== 1", "before `==` a value is missing"),
            ("params.x == '=", "the closing ' is missing"),
            (" ", "it is empty"),
        ] {
            assert_eq!(fault(text, "mismatched input '<EOF>' expecting X"), expected, "{text}");
        }
        assert_eq!(fault("(params.x", "Syntax error: missing ')' at '<EOF>'"), "`)` is missing");
        assert_eq!(fault("a b", "Syntax error: extraneous input 'b' expecting <EOF>"), "unexpected `b`");
    }

    #[test]
    fn expression_error_gives_the_operator_of_cel() {
        for (text, expected) in [
            ("params.x = 1", "`=` is not an operator; use `==`"),
            ("params.x === 1", "`===` is not an operator; use `==`"),
            ("params.x <> 'a and b'", "`<>` is not an operator; use `!=`"),
            ("params.x > 1 and params.x < 3", "`and` is not an operator; use `&&`"),
            ("not params.x", "`not` is not an operator; use `!`"),
            ("params.x != '=' & params.y", "`&` is not an operator; use `&&`"),
        ] {
            assert_eq!(fault(text, ""), expected, "{text}");
        }
    }
}
