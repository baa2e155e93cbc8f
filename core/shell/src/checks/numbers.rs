//! Checks the `crash` of `if [ "$(crash)" -gt 0 ]`. The text handles the answer of the test, but without a number
//! there is none. Other substitutions of a condition stay unchecked, because `[ -z "$(ls dir)" ]` expects a failure.

use super::answers::Usage;
use super::commands::has_document;
use super::statements::Context;
use super::writer::Writer;
use crate::runtime::Part;
use crate::syntax::{Command, Kind, List, Substitution, Word};

const COMPARISONS: [&str; 6] = ["-eq", "-ne", "-lt", "-le", "-gt", "-ge"];

impl<'a> Writer<'a> {
    /// The condition of an `if`. That of a loop is repeated until its programs succeed.
    pub(super) fn condition(&mut self, list: &'a List<'a>, context: Context) {
        let pipelines = list.iter().flat_map(|statement| &statement.pipelines);
        let commands = pipelines.filter(|it| context.is_checked && it.commands.len() == 1);
        let tests: Vec<_> = commands
            .map(|it| (&it.commands[0], self.numbers(&it.commands[0])))
            .filter(|(_, numbers)| !numbers.is_empty())
            .collect();
        for (test, numbers) in &tests {
            self.insert(test.span.start, "{ ");
            for number in numbers {
                let opening = if self.text[number.span.clone()].starts_with('`') { 1 } else { 2 };
                self.insert(number.span.start + opening, "_muster_output=$( ");
            }
        }
        self.list(list, context.unchecked());
        for (test, numbers) in tests {
            let site = self.site(&test.span);
            for number in numbers {
                let answer = self.answers.of_list(&number.body, Usage { is_asked: false, is_read: true });
                let call = self.call(Part::Numbers, &format!("_muster_number {site} {answer}"));
                self.insert(number.span.end - 1, format!(") && :; {call}"));
            }
            let check = self.check(&test.span, u8::MAX);
            self.insert(test.span.end, format!("; {check}; }}"));
        }
    }

    /// The substitutions that a test reads as numbers. A text that hides their errors expects them.
    fn numbers(&self, test: &'a Command<'a>) -> Vec<&'a Substitution<'a>> {
        let is_compared = |at: usize| {
            let neighbours = [at.wrapping_sub(1), at + 1].map(|at| test.words.get(at));
            neighbours.into_iter().flatten().any(|word| COMPARISONS.contains(&word.text))
        };
        let is_test = matches!(test.kind, Kind::Test) || matches!(test.program(), "[" | "test");
        let is_number = |at: usize, word: &Word<'_>, substitution: &Substitution<'_>| {
            matches!(test.kind, Kind::Arithmetic)
                || (is_test && is_compared(at) && word.unquoted() == &self.text[substitution.span.clone()])
        };
        let mut numbers = Vec::new();
        for (at, word) in test.words.iter().enumerate().filter(|_| test.redirections.is_empty()) {
            numbers.extend(word.substitutions.iter().filter(|it| {
                let is_plain = it.runs_first && !it.body.is_empty() && !has_document(&it.body);
                is_plain && is_number(at, word, it) && !self.text[it.span.clone()].contains("2>")
            }));
        }
        numbers
    }
}
