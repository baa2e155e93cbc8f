//! The unreadable lines of a metrics file, and the metrics whose last value they may hold. No I/O.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of stale metrics, and of the characters of a line that users see.
const STALE_MAX: usize = 128;
const SHOWN_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct Doubts {
    unread_lines: u64,
    /// The number and the text of the first of them.
    first: String,
    /// The metrics that may have a newer value than the one that was read, with the reason.
    pub stale: BTreeMap<String, String>,
}

/// An unreadable part of the file.
pub struct BadLine<'a> {
    pub number: u64,
    pub bytes: &'a [u8],
    /// False if the secrets that it may have are lost.
    pub is_quotable: bool,
}

impl BadLine<'_> {
    pub fn shown(&self) -> String {
        if !self.is_quotable {
            return format!("line {}", self.number);
        }
        let text = String::from_utf8_lossy(&self.bytes[..self.bytes.len().min(8 * SHOWN_MAX)]);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let plain: String =
            text.chars().map(|c| if c.is_control() { '?' } else { c }).take(SHOWN_MAX).collect();
        let more = if text.chars().count() > SHOWN_MAX { "…" } else { "" };
        if self.is_of_output() {
            return format!("line of output: {plain}{more}");
        }
        format!("line {}: {plain}{more}", self.number)
    }

    /// Whether it stands for output of the program, so that its number in the file says nothing.
    fn is_of_output(&self) -> bool {
        [&b"metrics.pattern "[..], &b"`log_cap` "[..]].iter().any(|start| self.bytes.starts_with(start))
    }

    /// The metrics of which it may have a value: its keys, and those of `known` that it names.
    pub fn names<'k>(&self, known: impl Iterator<Item = &'k String>) -> Vec<String> {
        let text = String::from_utf8_lossy(self.bytes);
        let own: BTreeSet<&str> = words(&text).collect();
        let is_number = |word: &&str| word.starts_with(char::is_numeric) || word.parse::<f64>().is_ok();
        // A remark such as "computing the loss" has no value, and a row of bare numbers can have any.
        if !text.contains([':', '=']) && !own.iter().any(is_number) {
            return Vec::new();
        }
        let is_bare = !own.is_empty() && own.iter().all(is_number);
        let named = known.filter(|name| is_bare || words(name).all(|word| own.contains(word))).cloned();
        let parts: Vec<&str> = text.split(['"', '\'']).collect();
        let keys = parts.windows(2).skip(1).filter(|pair| pair[1].starts_with(':')).map(|pair| pair[0]);
        let keys = keys.filter(|key| *key != "step" && (1..=super::NAME_MAX).contains(&key.len()));
        named.chain(keys.take(STALE_MAX).map(str::to_owned)).collect()
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '/')).filter(|word| !word.is_empty())
}

impl Doubts {
    pub fn add_line(&mut self, line: &BadLine<'_>, names: Vec<String>) {
        if self.unread_lines == 0 {
            self.first = if line.is_of_output() { format!("a {}", line.shown()) } else { line.shown() };
        }
        self.unread_lines += 1;
        if !names.is_empty() {
            let why = format!("its last value may be in the unreadable {}", line.shown());
            self.add_stale(names, &why);
        }
    }

    pub fn add_stale(&mut self, names: Vec<String>, why: &str) {
        for name in names {
            if self.stale.len() < STALE_MAX || self.stale.contains_key(&name) {
                self.stale.insert(name, why.to_owned());
            }
        }
    }

    /// The number of unreadable lines, and the first of them.
    pub fn unread(&self) -> Option<String> {
        (self.unread_lines > 0).then(|| format!("{}; the first is {}", self.unread_lines, self.first))
    }
}
