//! Lists and tables without their closing bracket, in YAML and JSON. The parsers report where they noticed
//! the mistake, which may be lines after the bracket that the user has to close.

use super::Place;
use super::format::Format;

/// A bracket that was not closed before some place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Opened {
    bracket: char,
    place: Place,
}

impl Opened {
    const fn closing(self) -> char {
        if self.bracket == '[' { ']' } else { '}' }
    }

    /// The list or table in the words of a user.
    fn name(self) -> String {
        let kind = if self.bracket == '[' { "list" } else { "table" };
        format!("the {kind} that begins in line {}", self.place.0)
    }

    /// How to close the list or table.
    fn fix(self) -> String {
        let part = if self.bracket == '[' { "element" } else { "value" };
        format!("add {} after its last {part}", self.closing())
    }
}

/// The message, the hint and the place of the error if the parser's `message` is about a bracket. `None`
/// for other messages.
pub(crate) fn fault(
    text: &str,
    format: Format,
    message: &str,
    place: Option<Place>,
) -> Option<(String, String, Place)> {
    let has_ended =
        ["EOF while parsing a list", "EOF while parsing an object", "unexpected EOF while parsing"]
            .iter()
            .any(|start| message.starts_with(start));
    if has_ended || message.starts_with("unclosed bracket") {
        let opened = *opened(text, format, None).last()?;
        return Some(not_closed(opened));
    }
    if let Some(pair) = message.strip_prefix("mismatched bracket ") {
        let mut quoted = pair.split('\'').skip(1).step_by(2);
        let bracket = quoted.next()?.chars().next()?;
        let (opened, other) = (Opened { bracket, place: place? }, quoted.next()?);
        let hint = format!("write {} instead of the {other}, or add it before", opened.closing());
        return Some((format!("{} is closed by {other}", opened.name()), hint, opened.place));
    }
    let is_json = message.starts_with("expected `,` or `");
    let is_yaml = ["illegal placement of ':'", "while parsing a flow", "invalid indentation in flow"]
        .iter()
        .any(|start| message.starts_with(start));
    if !is_json && !is_yaml {
        return None;
    }
    let open = *opened(text, format, place).last()?;
    if is_json {
        let message = format!("a comma or the closing {} of {} is missing", open.closing(), open.name());
        return Some((
            message,
            format!("add , between two values, or {} after the last one", open.closing()),
            place?,
        ));
    }
    if opened(text, format, None).contains(&open) {
        return Some(not_closed(open));
    }
    let hint = "add a comma before it, or put text that contains `:` in quotes";
    Some((format!("{} cannot continue here", open.name()), hint.to_owned(), place?))
}

fn not_closed(opened: Opened) -> (String, String, Place) {
    (format!("{} has no closing {}", opened.name(), opened.closing()), opened.fix(), opened.place)
}

/// The place of the first `{{` without quotes in a list or table in brackets, up to this line of a YAML file.
/// There, YAML takes it for two tables.
pub(crate) fn template_without_quotes(text: &str, last_line: u64) -> Option<Place> {
    let mut found = None;
    scan(text, Format::Yaml, |scan, c, (line, column)| {
        let is_template = c == '{' && scan.before == '{' && scan.quote.is_none() && scan.open.len() > 1;
        if is_template {
            found = Some((line, column - 1));
        }
        is_template || line > last_line
    });
    found
}

/// The brackets that are open at `end`, outermost first. `None` is the end of the text.
fn opened(text: &str, format: Format, end: Option<Place>) -> Vec<Opened> {
    scan(text, format, |_, _, place| end.is_some_and(|end| place >= end)).open
}

/// The state before the first character at which `stops` returns true, or at the end of the text.
fn scan(text: &str, format: Format, mut stops: impl FnMut(&Scan, char, Place) -> bool) -> Scan {
    let mut scan = Scan::default();
    for (number, line) in (1_u64..).zip(text.lines()) {
        let skipped = if format == Format::Yaml { scan.before_value(line) } else { 0 };
        scan.before = ' ';
        for (column, c) in (1_u64..).zip(line.chars()).skip(skipped) {
            if stops(&scan, c, (number, column)) {
                return scan;
            }
            // A comment ends with its line.
            if c == '#' && scan.before.is_whitespace() && scan.quote.is_none() {
                break;
            }
            scan.next(c, (number, column));
        }
    }
    scan
}

/// State of the search for brackets.
#[derive(Default)]
struct Scan {
    open: Vec<Opened>,
    /// The quote that ends the current text.
    quote: Option<char>,
    is_escaped: bool,
    /// The last character.
    before: char,
    /// The last character that is not white space.
    last: char,
    /// Indentation of the key whose text follows on indented lines, as after `run: |`.
    text_below: Option<usize>,
}

impl Scan {
    /// The number of characters before the first value in brackets or quotes that begins in this line of a
    /// YAML file. All characters if there is none, because brackets in other text have no meaning.
    fn before_value(&mut self, line: &str) -> usize {
        if self.quote.is_some() || !self.open.is_empty() {
            return 0;
        }
        let all = line.chars().count();
        let mut value = line.trim_start();
        let indentation = line.len() - value.len();
        if self.text_below.is_some_and(|key| value.is_empty() || indentation > key) {
            return all;
        }
        self.text_below = None;
        while let Some(item) = value.strip_prefix("- ") {
            value = item.trim_start();
        }
        if !value.starts_with(['[', '{'])
            && let Some((_, after)) = value.split_once(": ")
        {
            value = after.trim_start();
        }
        if value.starts_with(['|', '>']) {
            self.text_below = Some(indentation);
        }
        if value.starts_with(['[', '{', '"', '\'']) { all - value.chars().count() } else { all }
    }

    fn next(&mut self, c: char, place: Place) {
        // An apostrophe within a word is no quote.
        let is_start = self.open.is_empty() || "[{,:'".contains(self.last);
        match (self.quote, c) {
            (Some(_), _) if self.is_escaped => self.is_escaped = false,
            (Some('"'), '\\') => self.is_escaped = true,
            (Some(quote), _) if c == quote => self.quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') if is_start => self.quote = Some(c),
            (None, '[' | '{') => self.open.push(Opened { bracket: c, place }),
            (None, ']' | '}') if self.open.last().is_some_and(|open| open.closing() == c) => {
                self.open.pop();
            }
            (None, _) => {}
        }
        self.before = c;
        if !c.is_whitespace() {
            self.last = c;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn unclosed_bracket_is_reported_at_its_beginning() {
        let yaml = |lines: &str| format!("tasks:\n  a:\n    run: echo [ don't\n    {lines}\n");
        for (text, message, hint) in [
            (
                yaml("needs: [b, c\n    env: {A: \"}\"}"),
                "x:4:12: invalid YAML: the list that begins in line 4 has no closing ]",
                "add ] after its last element",
            ),
            (
                yaml("needs: [b, c"),
                "x:4:12: invalid YAML: the list that begins in line 4 has no closing ]",
                "add ] after its last element",
            ),
            (
                yaml("env: {A: 1\n  b:\n    run: y"),
                "x:4:10: invalid YAML: the table that begins in line 4 has no closing }",
                "add } after its last value",
            ),
            (
                yaml("needs: [b, c}"),
                "x:4:12: invalid YAML: the list that begins in line 4 is closed by }",
                "write ] instead of the }, or add it before",
            ),
        ] {
            let errors = parse(text.as_bytes(), Format::Yaml, "x").expect_err(&text);
            assert_eq!(
                (errors.first().to_string().as_str(), errors.first().hint.as_deref()),
                (message, Some(hint))
            );
        }
        for (text, message) in [
            (
                "{\"tasks\": {\"a\": {\"run\": \"x\"}}\n",
                "x:1:1: invalid JSON: the table that begins in line 1 has no closing }",
            ),
            (
                "{\"tasks\": {\"a\": {\"needs\": [\"b\"}}}",
                "x:1:31: invalid JSON: a comma or the closing ] of the list that begins in line 1 is missing",
            ),
        ] {
            let errors = parse(text.as_bytes(), Format::Json, "x").expect_err(text);
            assert_eq!(errors.first().to_string(), message);
        }
    }

    #[test]
    fn brackets_in_text_and_comments_are_not_open() {
        let open = |text: &str| {
            let found = opened(text, Format::Yaml, None);
            found.iter().map(|open| (open.bracket, open.place)).collect::<Vec<_>>()
        };
        let text = "a: x [\n# [\nb: |\n  {\n\n  [\nc: ['[', \"\\\"[\", # [\n  it's, d]\ne: '['\n";
        assert_eq!(open(text), []);
        assert_eq!(open("- - [a\n  b: {c: [d]\n"), [('[', (1, 5)), ('{', (2, 6))]);
    }
}
