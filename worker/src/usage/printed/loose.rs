//! Finds the values that a group of `metrics.pattern` is too narrow for, so that no older value stands in for
//! them. Each line is searched a fixed number of times. No I/O.

use super::line;
use muster_model::jobs::process::PATTERN_COMPILED_MAX;
use regex::bytes::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};

const GROUPS_MAX: usize = 16;
const NUMBER: &str = r"(?i-u:[-+]?(?:(?:\d+(?:,\d{3})*(?:\.\d+)?|\.\d+)(?:e[-+]?\d+)?|nan|inf|infinity)\b)";
const WRAPPED: &str = r"(?-u:(?:tensor|np\.float\d+)\([^)]*\))";

/// The pattern, and the wider ones that are made of it.
pub struct Patterns {
    pub exact: Regex,
    /// Its groups also take any number.
    wide: Option<Regex>,
    /// For each metric, the pattern up to its group, which takes any word.
    heads: Vec<(String, Regex)>,
}

fn compiled(text: &str) -> Option<Regex> {
    RegexBuilder::new(text).size_limit(2 * PATTERN_COMPILED_MAX).build().ok()
}

/// Whether this start of a pattern says where a value is: it has a word, and ends with no wildcard.
fn is_label(head: &str) -> bool {
    let branch = head.rsplit('|').next().unwrap_or_default();
    let end = branch.trim_end_matches('?');
    let has_word = branch.as_bytes().windows(2).any(|pair| pair.iter().all(u8::is_ascii_alphabetic));
    has_word && ![".*", ".+", r"\D*", r"\D+"].iter().any(|wildcard| end.ends_with(*wildcard))
}

impl Patterns {
    pub fn new(exact: Regex) -> Self {
        let text = exact.as_str();
        let mut wide = text.to_owned();
        let mut heads = Vec::new();
        for name in exact.capture_names().flatten().filter(|name| *name != "step").take(GROUPS_MAX) {
            let openings = [format!("(?P<{name}>"), format!("(?<{name}>")];
            let Some(opening) = openings.iter().find(|it| text.contains(it.as_str())) else { continue };
            let head = text.split(opening.as_str()).next().unwrap_or_default();
            if !is_label(head) {
                continue;
            }
            wide = wide.replacen(opening.as_str(), &format!("{opening}{NUMBER}|{WRAPPED}|"), 1);
            // The group may be inside of others.
            let closed = |depth: usize| compiled(&format!(r"{head}{opening}\s*\S+){}", ")".repeat(depth)));
            heads.extend((0..8).find_map(closed).map(|regex| (name.to_owned(), regex)));
        }
        let wide = if heads.is_empty() { None } else { compiled(&wide) };
        Self { exact, wide, heads }
    }

    /// The text of each value in a line. `valued` has the metrics that have had a number.
    pub fn values(&self, text: &[u8], until: usize, valued: &BTreeSet<String>) -> BTreeMap<&str, String> {
        let mut found = line::values(&self.exact, text, until);
        if self.heads.iter().all(|(name, _)| found.contains_key(name.as_str())) {
            return found;
        }
        for (name, value) in self.wide.iter().flat_map(|wide| line::values(wide, text, until)) {
            found.entry(name).or_insert(value);
        }
        for (name, head) in &self.heads {
            if found.contains_key(name.as_str()) || !valued.contains(name) {
                continue;
            }
            let mut before = line::values(head, text, until);
            let Some(word) = before.remove(name.as_str()) else { continue };
            let plain = word.trim().trim_end_matches([',', ';', '.']).to_ascii_lowercase();
            let is_value = match line::number(&word) {
                // The rest of the pattern has excluded this line.
                Some(number) => !number.is_finite(),
                None if plain.starts_with(|c: char| c.is_ascii_digit()) => false,
                // After a label alone, a word is most likely a part of a sentence.
                None => !before.is_empty() || matches!(plain.as_str(), "none" | "null" | "n/a" | "overflow"),
            };
            if is_value {
                found.extend(before.remove_entry("step"));
                found.insert(name.as_str(), word);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(pattern: &str, text: &str) -> Option<String> {
        let patterns = Patterns::new(Regex::new(pattern).unwrap());
        let word =
            patterns.values(text.as_bytes(), usize::MAX, &["loss".to_owned()].into()).remove("loss")?;
        Some(line::number(&word).map_or_else(|| "unread".to_owned(), |number| number.to_string()))
    }

    #[test]
    fn pattern_that_is_too_narrow_misses_no_value() {
        let pattern = r"iter (?P<step>\d+): loss (?P<loss>\d+\.\d+)";
        for (text, expected) in [
            ("2000000", "2000000"),
            ("2e+05", "200000"),
            ("+inf", "inf"),
            ("tensor(nan)", "NaN"),
            ("tensor(0.5, device='cuda:0')", "0.5"),
            ("1,234.5", "1234.5"),
            ("2,5", "unread"),
            ("diverged", "unread"),
        ] {
            assert_eq!(loss(pattern, &format!("iter 2: loss {text}")).as_deref(), Some(expected), "{text}");
        }
        assert_eq!(loss(r"loss (?P<loss>[\d.]+)", "loss function: mse"), None);
        assert_eq!(loss(r"loss (?P<loss>[\d.]+) val", "loss 0.5 train"), None);
        assert_eq!(loss(r"(?P<loss>\d+\.\d+)", "epoch 3"), None);
    }

    #[test]
    fn pattern_cuts_no_number_at_a_comma() {
        for (text, expected) in [("1,234.5", "1234.5"), ("2,5", "unread"), ("0.5,acc 0.9", "0.5")] {
            assert_eq!(loss(r"loss (?P<loss>[\d.]+)", &format!("loss {text}")).as_deref(), Some(expected));
        }
        for (text, expected) in [("3,0.5,0.9", "0.5"), ("3,2,5", "2")] {
            assert_eq!(loss(r"^(?P<step>\d+),(?P<loss>[\d.]+)", text).as_deref(), Some(expected));
        }
    }
}
