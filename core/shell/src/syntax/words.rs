//! Reads a word with its quotes and expansions, and finds the commands in it.

use super::parser::{Parser, parse};
use super::tree::{Command, Kind, Statement, Substitution, Word};

type Found<'a> = Vec<Substitution<'a>>;

/// The words of each command of a text, without their outer quotes. A compound command has only its keyword. Empty
/// if the text cannot be parsed.
#[must_use]
pub fn command_words(text: &str) -> Vec<Vec<&str>> {
    fn words_of<'a>(command: &Command<'a>, text: &'a str) -> Vec<&'a str> {
        let words: Vec<&str> = command.assignments.iter().chain(&command.words).map(Word::unquoted).collect();
        if matches!(command.kind, Kind::Simple) && !words.is_empty() {
            return words;
        }
        text[command.span.clone()].split_whitespace().take(1).collect()
    }
    let list = parse(text).map(|tree| tree.list).unwrap_or_default();
    list.iter().flat_map(Statement::commands).map(|command| words_of(command, text)).collect()
}

/// Whether this byte ends a word outside of quotes.
pub(super) fn is_delimiter(byte: u8) -> bool {
    b" \t\n;&|()<>".contains(&byte)
}

impl<'a> Parser<'a> {
    pub(super) fn sees_word(&self) -> bool {
        self.peek().is_some_and(|byte| !is_delimiter(byte)) || self.sees("<(") || self.sees(">(")
    }

    pub(super) fn word(&mut self) -> Option<Word<'a>> {
        let start = self.at;
        let mut found = Vec::new();
        loop {
            let from = self.at;
            let before = self.text.as_bytes().get(start..self.at)?.last();
            if self.take("<(") || self.take(">(") {
                let body = self.substituted_list().filter(|_| self.take(")"))?;
                found.push(Substitution { span: from..self.at, body, runs_first: false });
            } else if before.is_some_and(|byte| b"=?*+@!".contains(byte)) && self.take("(") {
                self.nested(|parser| parser.array_or_pattern(&mut found))?;
            } else if self.sees_word() {
                self.part(&mut found)?;
            } else {
                return self.word_from(start, found);
            }
        }
    }

    fn word_from(&self, start: usize, substitutions: Found<'a>) -> Option<Word<'a>> {
        let text = self.text.get(start..self.at).filter(|text| !text.is_empty())?;
        Some(Word { span: start..self.at, text, substitutions })
    }

    /// The rest of `a=(x y)` or `@(x|y)`.
    fn array_or_pattern(&mut self, found: &mut Found<'a>) -> Option<()> {
        loop {
            self.skip_lines()?;
            if self.take(")") {
                return Some(());
            } else if !self.take("|") {
                found.extend(self.word()?.substitutions);
            }
        }
    }

    /// Reads a quoted text, an expansion or a byte.
    fn part(&mut self, found: &mut Found<'a>) -> Option<()> {
        if self.take("'") {
            self.at += self.rest().iter().position(|byte| *byte == b'\'')? + 1;
        } else if self.sees("{{ ")
            && let Some(length) = self.rest().windows(3).take(500).position(|it| it == b" }}")
        {
            // A template, in a text that is not rendered yet.
            self.at += length + 3;
        } else if self.take("$'") {
            self.skip_escaped("'")?;
        } else if self.take("\"") {
            while !self.take("\"") {
                self.quoted_part(found)?;
            }
        } else {
            self.quoted_part(found)?;
        }
        Some(())
    }

    fn skip_escaped(&mut self, closer: &str) -> Option<()> {
        while !self.take(closer) {
            self.at += if self.peek()? == b'\\' { 2 } else { 1 };
        }
        Some(())
    }

    /// Reads an expansion or a byte, as in double quotes.
    fn quoted_part(&mut self, found: &mut Found<'a>) -> Option<()> {
        let start = self.at;
        if self.take("`") {
            found.push(self.backticks(start)?);
        } else if !self.take("$") {
            let length = if self.peek()? == b'\\' { 2 } else { 1 };
            self.at = (self.at + length).min(self.text.len());
        } else if self.sees_arithmetic() {
            found.extend(self.nested(Self::arithmetic_word)?.substitutions);
        } else if self.take("(") {
            let body = self.substituted_list().filter(|_| self.take(")"))?;
            found.push(Substitution { span: start..self.at, body, runs_first: true });
        } else if self.take("{") {
            self.note_own_path();
            let inner = self.nested(Self::parameter)?;
            found.extend(inner.into_iter().map(|it| Substitution { runs_first: false, ..it }));
        } else {
            self.note_own_path();
            self.take("$");
        }
        Some(())
    }

    fn note_own_path(&mut self) {
        let is_other =
            |rest: &[u8]| rest.first().is_some_and(|it| it.is_ascii_alphanumeric() || b"_[".contains(it));
        if self
            .rest()
            .strip_prefix(b"BASH_SOURCE")
            .is_some_and(|rest| rest.starts_with(b"[0]") || !is_other(rest))
        {
            self.own_paths.push(self.at);
        }
    }

    fn backticks(&mut self, start: usize) -> Option<Substitution<'a>> {
        self.skip_escaped("`")?;
        let inside = self.text.get(start + 1..self.at - 1)?;
        let end = self.at;
        let mut body = Vec::new();
        if !["\\`", "\\$", "\\\\", "\\\""].iter().any(|escape| inside.contains(escape)) {
            self.at = start + 1;
            body = self.up_to(end - 1, Self::substituted_list)?;
            self.at = end;
        }
        Some(Substitution { span: start..end, body, runs_first: true })
    }

    /// The rest of `${…}`.
    fn parameter(&mut self) -> Option<Found<'a>> {
        let mut found = Vec::new();
        while !self.take("}") {
            self.part(&mut found)?;
        }
        Some(found)
    }

    /// Whether `((` begins arithmetic, and not two subshells.
    pub(super) fn sees_arithmetic(&self) -> bool {
        let Some(rest) = self.rest().strip_prefix(b"((") else { return false };
        let mut depth = 1;
        let closer = rest.iter().position(|byte| {
            depth += i32::from(*byte == b'(') - i32::from(*byte == b')');
            depth == 0
        });
        closer.is_some_and(|at| rest.get(at + 1) == Some(&b')'))
    }

    pub(super) fn arithmetic_word(&mut self) -> Option<Word<'a>> {
        let start = self.at;
        let mut found = Vec::new();
        let mut depth = 0;
        while depth > 0 || self.at == start {
            depth += i32::from(self.sees("(")) - i32::from(self.sees(")"));
            self.part(&mut found)?;
        }
        self.word_from(start, found)
    }

    /// The substitutions in the lines of a here-document.
    pub(super) fn expansions(&mut self) -> Option<Found<'a>> {
        let mut found = Vec::new();
        while self.peek().is_some() {
            self.quoted_part(&mut found)?;
        }
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_keep_quotes_substitutions_and_templates_together() {
        let text = "A={{ a | b }} train 'x y' $(c | d) > log # e\nif f; then g; fi | h";
        assert_eq!(
            command_words(text),
            [vec!["A={{ a | b }}", "train", "x y", "$(c | d)"], vec!["if"], vec!["h"]]
        );
        assert!(command_words("echo 'open").is_empty());
    }
}
