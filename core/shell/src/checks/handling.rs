//! Finds the places at which a text handles an exit code itself.

use crate::syntax::{Command, Join, Kind, Pipeline, Statement};

/// The text is searched this far for the use of a saved exit code, so that the work stays linear.
const BYTES_SEARCHED: usize = 8 << 10;
/// What a loop does between two tries.
const PAUSES: [&str; 4] = ["sleep", "echo", "printf", "continue"];

/// What a statement does with the exit code of one of its pipelines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is that of the statement.
    Last,
    BeforeAnd,
    /// `… || true`
    Handled,
    /// `… || exit 1`: handled, by a text that wants to see each failure.
    Fatal,
    /// `… && break`, also with `|| sleep 5`: its loop tries again.
    Tried,
    /// `… && exit`, or another jump: the next line is for the failure.
    BeforeJump,
}

pub fn fate(statement: &Statement<'_>, at: usize) -> Fate {
    let later = &statement.joins[at..];
    let last = statement.pipelines.last().and_then(final_command);
    let jump = last.map_or("", Command::program);
    if later.is_empty() {
        Fate::Last
    } else if later.ends_with(&[Join::And, Join::Or]) && pauses_or_breaks(statement, at) {
        Fate::Tried
    } else if later.contains(&Join::Or) {
        let fails =
            matches!(jump, "exit" | "return") && last.and_then(|it| it.arguments().next()) != Some("0");
        let is_next = !later[..later.len() - 1].contains(&Join::Or);
        if fails && is_next { Fate::Fatal } else { Fate::Handled }
    } else {
        match jump {
            "break" => Fate::Tried,
            "continue" | "exit" | "return" if later.len() == 1 => Fate::BeforeJump,
            _ => Fate::BeforeAnd,
        }
    }
}

/// Whether the pipeline `at` is one of `… && break || sleep 5`, whose last part does nothing about a failure.
fn pauses_or_breaks(statement: &Statement<'_>, at: usize) -> bool {
    let [.., success, failure] = &statement.pipelines[..] else { return false };
    let is_chain = !statement.joins[at..statement.joins.len() - 1].contains(&Join::Or);
    let mut has_pause = false;
    let mut does_more = false;
    for command in &failure.commands {
        command.walk(&mut |it| {
            has_pause |= PAUSES.contains(&it.program());
            does_more |= !PAUSES.contains(&it.program()) && !it.program().is_empty();
        });
    }
    is_chain && has_pause && !does_more && success.commands.iter().all(|it| it.program() == "break")
}

/// The command that runs last, also in `{ …; }`.
pub fn final_command<'t, 'a>(pipeline: &'t Pipeline<'a>) -> Option<&'t Command<'a>> {
    let command = pipeline.commands.last()?;
    match &command.kind {
        Kind::Group(list) => final_command(list.last()?.pipelines.last()?),
        _ => Some(command),
    }
}

/// How the next statement uses the exit code of the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// Not at all, or only in a message.
    None,
    Status,
    PipeStatus,
}

/// `loop_head`: the condition of the loop around it, which tests a saved code before the next round.
pub fn reading(next: &Statement<'_>, text: &str, loop_head: &str) -> Reading {
    let Some(mut first) = next.commands().next() else { return Reading::None };
    if let Kind::Choice { conditions, .. } = &first.kind
        && let Some(condition) = conditions.iter().flatten().flat_map(Statement::commands).next()
    {
        first = condition;
    }
    let mut words = first.assignments.iter().chain(&first.words).map(|word| word.text);
    let Some(word) = words.find(|word| word.contains("$?") || word.contains("PIPESTATUS")) else {
        return Reading::None;
    };
    let decides = match (&first.kind, first.program()) {
        (Kind::Simple, "" | "local" | "declare" | "export") => {
            let rest = &text[first.span.end..];
            word.split_once('=')
                .is_some_and(|(name, _)| is_decisive(name, rest) || is_decisive(name, loop_head))
        }
        (Kind::Simple, name) => matches!(name, "[" | "test" | "exit" | "return"),
        _ => true,
    };
    match (decides, word.contains("PIPESTATUS")) {
        (false, _) => Reading::None,
        (true, false) => Reading::Status,
        (true, true) => Reading::PipeStatus,
    }
}

/// Whether the rest of the text tests this variable, or exits with it.
fn is_decisive(name: &str, rest: &str) -> bool {
    decisions(name, rest) > 0
}

/// Whether it does so before it saves another exit code there.
pub fn is_decisive_as_it_is(name: &str, rest: &str) -> bool {
    let end = searched(rest).find(&format!("{name}=$?")).unwrap_or(rest.len());
    is_decisive(name, &rest[..end])
}

/// The number of commands that test this variable, or exit with it.
pub fn decisions(name: &str, text: &str) -> usize {
    let is_part_of_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let decides = |command: &&str| {
        let mut words = command.split_whitespace().skip_while(|word| {
            matches!(*word, "if" | "elif" | "then" | "else" | "while" | "until" | "do" | "{" | "!")
        });
        let is_test = |word: &str| matches!(word, "[" | "[[" | "test" | "case" | "exit" | "return");
        words.next().is_some_and(|word| is_test(word) || word.starts_with("(("))
            && command.split(|c| !is_part_of_name(c)).any(|word| word == name)
    };
    searched(text).split(['\n', ';', '&', '|']).filter(decides).count()
}

fn searched(text: &str) -> &str {
    &text[..text.floor_char_boundary(BYTES_SEARCHED)]
}
