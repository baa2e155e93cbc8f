//! Finds the values of `metrics.pattern` in one line of output, in time that is linear in its length. No I/O.

use anstream::adapter::strip_bytes;
use regex::bytes::Regex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

/// Maximum number of matches in a line. Each search may read the whole line.
const MATCHES_MAX: usize = 16;
const VALUE_MAX: usize = 64;

/// The parts of numbers that a group such as `[\d.]+` does not take: `nan`, `inf`, an exponent, a minus.
static UNUSUAL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i-u)-?\b(?:nan|inf|infinity)\b|\de[-+]?\d|\B-\d").expect("a valid pattern")
});

/// Digits with points and commas; those whose commas clearly part thousands; those whose comma may be a point.
static DIGITS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?-u)^[-+]?\d+(?:[.,]\d+)*").expect("a valid pattern"));
static THOUSANDS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)^[-+]?[1-9]\d{0,2}(?:(?:,\d{3})+\.\d+|(?:,\d{3}){2,})$").expect("a valid pattern")
});
static DECIMAL_COMMA: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)^[-+]?(?:\d+|[1-9]\d{0,2}(?:\.\d{3})+),\d+$").expect("a valid pattern")
});

/// The text of each group that has matched. The first match of a group counts, if it starts before `until`.
pub fn values<'p>(pattern: &'p Regex, line: &[u8], until: usize) -> BTreeMap<&'p str, String> {
    let line = strip_bytes(line).into_vec();
    let mut found = groups(pattern, &line, until);
    // Otherwise a diverged or a very small loss would be missed or cut, and an older value would stand in for it.
    let mut digits = line.clone();
    for part in UNUSUAL.find_iter(&line) {
        digits[part.range()].fill(b'0');
        if part.as_bytes().last().is_some_and(u8::is_ascii_alphabetic) {
            digits[part.end() - 2] = b'.';
        }
    }
    if digits[..] != line[..] {
        for (name, range) in groups(pattern, &digits, until) {
            let is_better =
                found.get(name).is_none_or(|old| range.start <= old.start && range.end >= old.end);
            if is_better && number(&text(&line[range.clone()])).is_some() {
                found.insert(name, range);
            }
        }
    }
    let starts: Vec<usize> = found.values().map(|range| range.start).collect();
    let whole = |name: &str, range: Range<usize>| {
        if name == "step" { range } else { with_commas(&line, range, &starts) }
    };
    found.into_iter().map(|(name, range)| (name, text(&line[whole(name, range)]))).collect()
}

/// Extends a value that ends at a comma inside of its number. `starts` has the beginnings of all groups.
fn with_commas(line: &[u8], range: Range<usize>, starts: &[usize]) -> Range<usize> {
    let Some(digits) = DIGITS.find(&line[range.start..]) else { return range };
    let end = range.start + digits.end();
    let is_column = matches!(line[..range.start].last(), None | Some(b','))
        || starts.iter().any(|start| (range.end..end).contains(start));
    let is_one = THOUSANDS.is_match(digits.as_bytes()) || DECIMAL_COMMA.is_match(digits.as_bytes());
    if end > range.end && is_one && !is_column { range.start..end } else { range }
}

fn groups<'p>(pattern: &'p Regex, line: &[u8], until: usize) -> BTreeMap<&'p str, Range<usize>> {
    let mut found = BTreeMap::new();
    let names: Vec<&str> = pattern.capture_names().flatten().collect();
    for captures in pattern.captures_iter(line).take(MATCHES_MAX) {
        for name in &names {
            if let Some(group) = captures.name(name).filter(|it| !it.is_empty() && it.start() < until) {
                found.entry(*name).or_insert(group.range());
            }
        }
        if found.len() == names.len() {
            break;
        }
    }
    found
}

fn text(bytes: &[u8]) -> String {
    let more = if bytes.len() > VALUE_MAX { "…" } else { "" };
    String::from_utf8_lossy(&bytes[..bytes.len().min(VALUE_MAX)]).into_owned() + more
}

/// The punctuation of a sentence may follow the number, and `tensor(…)` may enclose it.
pub fn number(text: &str) -> Option<f64> {
    let text = match text.trim().split_once('(') {
        Some((kind, inner)) if kind == "tensor" || kind.starts_with("np.float") => {
            inner.split([',', ')']).next()?
        }
        _ => text,
    };
    let text = text.trim().trim_end_matches(['.', ',', ';', '%']);
    if THOUSANDS.is_match(text.as_bytes()) { text.replace(',', "").parse().ok() } else { text.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_takes_the_whole_number_whatever_its_form() {
        let pattern = Regex::new(r"iter (?P<step>\d+): loss (?P<loss>[\d.]+)").unwrap();
        for loss in ["0.25", "nan", "-inf", "1.5e-05", "-3.5"] {
            let line = format!(
                "\x1b[1miter \x1b]8;;file:///3\x077\x1b]8;;\x07: loss \x1b[32m{loss}\x1b[0m, time 3ms"
            );
            let found = values(&pattern, line.as_bytes(), usize::MAX);
            assert_eq!((found["step"].as_str(), found["loss"].as_str()), ("7", loss));
        }
        assert!(values(&pattern, b"iter 7: loss information", usize::MAX).is_empty());
    }
}
