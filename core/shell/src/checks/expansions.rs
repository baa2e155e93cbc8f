//! Catches the errors of the shell itself, such as `$((08))` or `${a.b}`. After one, bash drops the rest of the
//! outermost line with its checks, and goes on with the next line, even with `set -e`.

use super::answers::assigns;
use super::handling::{Reading, reading};
use super::statements::{Context, End};
use super::writer::Writer;
use crate::runtime::Part;
use crate::syntax::{Command, Kind, Statement};

/// A line outside of all compound commands, which bash may drop. It includes the lines of those that begin in it.
pub(super) struct Line<'a> {
    site: usize,
    last: &'a Statement<'a>,
    is_final: bool,
}

impl<'a> Writer<'a> {
    /// Inserts the check at the start of each line after one that bash may drop. Comes before all other edits.
    pub(super) fn check_lines(&mut self) -> Vec<Line<'a>> {
        let text = self.text;
        let tree = self.tree;
        let is_same_line = |one: &Statement<'_>, next: &Statement<'_>| {
            let between = &text[one.span.end..next.span.start];
            !between.contains('#') && !between.replace("\\\n", "").contains('\n')
        };
        let has_failglob = text.contains("failglob");
        let mut lines = tree.list.chunk_by(is_same_line).peekable();
        let mut checked = Vec::new();
        while let Some(line) = lines.next() {
            let (Some(first), Some(last)) = (line.first(), line.last()) else { continue };
            let next = lines.peek().and_then(|next| next.first());
            let with_documents = &text[first.span.start..next.map_or(text.len(), |next| next.span.start)];
            let is_handled = next.is_some_and(|next| reading(next, text, "") != Reading::None);
            if is_handled || !(has_failglob || self.may_drop(line, with_documents)) {
                continue;
            }
            let site = self.site(&(first.span.start..last.span.end));
            if let Some(next) = next {
                let call = self.call(Part::Lines, &format!("_muster_line_after {site}"));
                self.insert(next.span.start, format!("{call}; "));
            }
            checked.push(Line { site, last, is_final: next.is_none() });
        }
        checked
    }

    /// Marks the ends of these lines. Comes after all other edits.
    pub(super) fn end_lines(&mut self, lines: Vec<Line<'a>>) {
        for Line { site, last, is_final } in lines {
            let call = self.call(Part::Lines, &format!("_muster_line_end {site}"));
            match last.background {
                Some(end) => self.insert(end, format!(" {call}; ")),
                None => self.insert(last.span.end, format!("; {call}")),
            }
            // The text fails without this check too, but names no line.
            if is_final && !self.tree.ends_in_document {
                let call = self.call(Part::Lines, &format!("_muster_line_after {site}"));
                self.insert(self.text.len(), format!("\n{call}"));
            }
        }
    }

    /// An assignment can meet a variable that is read-only.
    fn may_drop(&self, line: &[Statement<'_>], text: &str) -> bool {
        let mut may_drop = ["${", "$((", "$["].iter().any(|sign| text.contains(sign));
        for command in line.iter().flat_map(Statement::commands) {
            command.walk(&mut |it| may_drop |= !it.assignments.is_empty() || self.answers.may_call(it));
        }
        may_drop
    }

    /// `((i++))` and `let` exit with 1 for the value 0 and for an error. If nothing asks for the value, it becomes 1.
    /// Returns whether it has.
    pub(super) fn drop_value(&mut self, command: &Command<'_>, context: Context) -> bool {
        match (&command.kind, command.words.last()) {
            _ if context.end != End::Checked => return false,
            (Kind::Arithmetic, Some(word)) if assigns(word.text) => self.insert(word.span.end - 2, ", 1"),
            (Kind::Simple, Some(word)) if command.program() == "let" => self.insert(word.span.end, " 1"),
            _ => return false,
        }
        true
    }

    /// Whether the command is a `for ((…))`, which ends with the code 1 after an error in its head.
    pub(super) fn is_counting_loop(&self, command: &Command<'_>) -> bool {
        let head = self.text[command.span.clone()].strip_prefix("for");
        head.is_some_and(|head| head.trim_start().starts_with("(("))
    }
}
