//! Finds the programs that a loop repeats until they succeed, other than those before `&& break`. Each looks handled
//! in its own line, but nothing handles the failure of the last round.

use super::handling::final_command;
use super::questions::is_question;
use crate::syntax::{Command, Join, Kind, List, Pipeline, Statement};
use std::collections::BTreeMap;

const MESSAGES: [&str; 2] = ["echo", "printf"];
/// What a loop does besides its tries.
const BOOKKEEPING: [&str; 10] =
    ["sleep", "echo", "printf", "break", "continue", "exit", "return", "let", "true", ":"];

/// What follows a loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sequel {
    /// Only messages, up to the end of its text or function.
    End,
    /// The text finds out itself how the loop has ended.
    Test,
    Work,
}

/// The loops of a text, by their positions.
#[derive(Debug, Default)]
pub struct Loops(BTreeMap<usize, Sequel>);

impl Loops {
    pub fn of(text: &List<'_>) -> Self {
        let mut loops = Self::default();
        loops.add_list(text, Sequel::End);
        loops
    }

    fn add_list(&mut self, list: &List<'_>, mut sequel: Sequel) {
        for statement in list.iter().rev() {
            statement.commands().for_each(|command| self.add(command, sequel));
            sequel = match statement.commands().next() {
                _ if statement.commands().all(|it| MESSAGES.contains(&it.program())) => sequel,
                Some(first) if is_question(first) || matches!(first.kind, Kind::Choice { .. }) => {
                    Sequel::Test
                }
                _ => Sequel::Work,
            };
        }
    }

    fn add(&mut self, command: &Command<'_>, sequel: Sequel) {
        match &command.kind {
            Kind::Simple | Kind::Test | Kind::Arithmetic => {}
            Kind::Group(list) => self.add_list(list, sequel),
            Kind::Subshell(list) => self.add_list(list, Sequel::End),
            Kind::Choice { branches, .. } => branches.iter().for_each(|list| self.add_list(list, sequel)),
            Kind::Function { body, .. } => self.add(body, Sequel::End),
            Kind::Loop { body, .. } => {
                self.0.insert(command.span.start, sequel);
                self.add_list(body, Sequel::Work);
            }
        }
    }

    /// The positions of the pipelines whose success ends this loop.
    pub fn tries(&self, command: &Command<'_>, text: &str) -> Vec<usize> {
        let Kind::Loop { condition, body } = &command.kind else { return Vec::new() };
        let sequel = self.0.get(&command.span.start).copied().unwrap_or(Sequel::Work);
        let round = Round { body, sequel };
        let mut tries: Vec<&Pipeline<'_>> = body.iter().filter_map(|it| round.try_before_exit(it)).collect();
        // Beside other work, `if converged; then break; fi` asks a question.
        if sequel != Sequel::Test && has_one_job(command) {
            let is_until = text[command.span.start..].starts_with("until");
            let conditions = condition.iter().flat_map(|statement| &statement.pipelines);
            tries.extend(conditions.filter(|it| it.is_negated != is_until));
            tries.extend(body.iter().filter_map(|it| round.try_in_condition(it)));
        }
        tries.into_iter().filter(|it| !only_counts(it)).map(|it| it.span.start).collect()
    }
}

#[derive(Debug, Clone, Copy)]
struct Round<'t, 'a> {
    body: &'t List<'a>,
    sequel: Sequel,
}

impl<'t, 'a> Round<'t, 'a> {
    /// The `fetch` of `fetch && exit 0`.
    fn try_before_exit(self, statement: &'t Statement<'a>) -> Option<&'t Pipeline<'a>> {
        let [tried, success, failure @ ..] = &statement.pipelines[..] else { return None };
        let is_try = matches!(statement.joins[..], [Join::And] | [Join::And, Join::Or])
            && !tried.is_negated
            && final_command(success).is_some_and(|it| self.exits_well(it))
            && failure.iter().all(only_counts);
        is_try.then_some(tried)
    }

    /// That of `if fetch; then break; fi`, and of `fetch || continue` before a `break`.
    fn try_in_condition(self, statement: &'t Statement<'a>) -> Option<&'t Pipeline<'a>> {
        let skips_to_next_round = |last: Option<&Command<'_>>| {
            last.is_some_and(|it| it.program() == "continue") && self.leaves(self.body)
        };
        if let ([tried, failure], [Join::Or]) = (&statement.pipelines[..], &statement.joins[..]) {
            return (!tried.is_negated && skips_to_next_round(final_command(failure))).then_some(tried);
        }
        let Kind::Choice { conditions, branches } = &statement.only_command()?.kind else { return None };
        let tried = conditions.first()?.last()?.pipelines.last()?;
        let is_try = if tried.is_negated {
            skips_to_next_round(last_command(&branches[0]))
                || (conditions.len() == 1 && branches.get(1).is_some_and(|it| self.leaves(it)))
        } else {
            self.leaves(&branches[0])
        };
        is_try.then_some(tried)
    }

    fn leaves(self, list: &List<'_>) -> bool {
        last_command(list).is_some_and(|it| it.program() == "break" || self.exits_well(it))
    }

    /// Commands after a loop with `exit 0` are for the case that all tries have failed.
    fn exits_well(self, command: &Command<'_>) -> bool {
        self.sequel == Sequel::End
            && matches!(command.program(), "exit" | "return")
            && command.arguments().all(|code| code == "0")
    }
}

fn last_command<'t, 'a>(list: &'t List<'a>) -> Option<&'t Command<'a>> {
    list.last().filter(|it| it.joins.is_empty()).and_then(|it| final_command(&it.pipelines[0]))
}

/// Whether a loop has only one pipeline that does more than count and pause.
fn has_one_job(command: &Command<'_>) -> bool {
    let mut jobs = 0;
    for outer in command.statements() {
        let mut statements = vec![outer];
        while let Some(statement) = statements.pop() {
            for pipeline in &statement.pipelines {
                match &pipeline.commands[..] {
                    [only] if only.statements().next().is_some() => statements.extend(only.statements()),
                    _ => jobs += usize::from(!only_counts(pipeline)),
                }
            }
        }
    }
    jobs == 1
}

/// Whether it only asks, counts, pauses or jumps. An assignment such as `ok=1` does more: it keeps the result.
fn only_counts(pipeline: &Pipeline<'_>) -> bool {
    let Some(last) = pipeline.commands.last() else { return true };
    match last.kind {
        _ if is_question(last) => true,
        Kind::Simple if last.words.is_empty() => last.assignments.iter().all(|it| it.text.contains("$((")),
        Kind::Simple => pipeline.commands.iter().all(|it| BOOKKEEPING.contains(&it.program())),
        _ => last.statements().flat_map(|it| &it.pipelines).all(only_counts),
    }
}
