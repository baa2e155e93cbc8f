//! Finds the programs that a loop repeats until they succeed, other than those before a plain `&& break`. Each looks
//! handled in its own line, but nothing handles the failure of the last round.

use super::handling::{decisions, final_command, is_decisive_as_it_is};
use super::questions::is_question;
use crate::syntax::{Command, Join, Kind, List, Pipeline, Statement};
use std::collections::BTreeMap;

const MESSAGES: [&str; 2] = ["echo", "printf"];
/// What a loop does besides its tries.
const BOOKKEEPING: [&str; 10] =
    ["sleep", "echo", "printf", "break", "continue", "exit", "return", "let", "true", ":"];
/// Bookkeeping too, unless it is all that the loop tries.
const CLEANUP: [&str; 1] = ["rm"];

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
        if sequel != Sequel::Test {
            // Beside other work, `if converged; then break; fi` asks a question.
            let (all_jobs, real_jobs) = (jobs(command, &[]), jobs(command, &CLEANUP));
            let is_one_of = |count: usize, tried: &Pipeline<'_>| {
                all_jobs == count || (real_jobs == count && !only_keeps_books(tried, &CLEANUP))
            };
            let is_until = text[command.span.start..].starts_with("until");
            let ends_loop_by = |outcome: bool| {
                let conditions = condition.iter().flat_map(|statement| &statement.pipelines);
                let in_head = conditions.filter(move |it| (it.is_negated != outcome) == is_until);
                in_head.chain(body.iter().filter_map(move |it| round.ends_loop_by(it, outcome)))
            };
            tries.extend(ends_loop_by(true).filter(|it| is_one_of(1, it)));
            if let Some((tried, name)) = read_exit_code(body, text) {
                let is_saved = name != "?";
                let is_read_elsewhere = is_saved
                    && (decisions(name, &text[command.span.clone()]) > 1
                        || is_decisive_as_it_is(name, &text[command.span.end..]));
                let success_ends_loop = [true, false].into_iter().any(|outcome| {
                    ends_loop_by(outcome).any(|test| answer_to_zero(test, name, text) == Some(outcome))
                });
                // The assignment that saves the code counts as a job.
                if success_ends_loop && !is_read_elsewhere && is_one_of(1 + usize::from(is_saved), tried) {
                    tries.push(tried);
                }
            }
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

    /// The condition that ends the loop if its command succeeds, or without `outcome` if it fails. It is the
    /// `fetch` of `if fetch; then break; fi`, and of `fetch || continue` before a `break`.
    fn ends_loop_by(self, statement: &'t Statement<'a>, outcome: bool) -> Option<&'t Pipeline<'a>> {
        let skips_to_next_round = |last: Option<&Command<'_>>| {
            last.is_some_and(|it| it.program() == "continue") && self.leaves(last_command(self.body))
        };
        if let ([tried, next], [join]) = (&statement.pipelines[..], &statement.joins[..]) {
            let runs_next = (tried.is_negated != outcome) == (*join == Join::And);
            let last = final_command(next);
            let ends = if runs_next { self.leaves(last) } else { skips_to_next_round(last) };
            return ends.then_some(tried);
        }
        if let Some(tried) = try_before_cleanup(statement) {
            return outcome.then_some(tried);
        }
        let Kind::Choice { conditions, branches } = &statement.only_command()?.kind else { return None };
        let tried = conditions.first()?.last()?.pipelines.last()?;
        let ends = if tried.is_negated == outcome {
            skips_to_next_round(last_command(&branches[0]))
                || (conditions.len() == 1 && branches.get(1).is_some_and(|it| self.leaves(last_command(it))))
        } else {
            self.leaves(last_command(&branches[0]))
        };
        ends.then_some(tried)
    }

    fn leaves(self, last: Option<&Command<'_>>) -> bool {
        last.is_some_and(|it| it.program() == "break" || self.exits_well(it))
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

/// The `fetch` of `fetch && break || { rm -f part; sleep 5; }`. A mere `|| true` accepts the failure.
fn try_before_cleanup<'t, 'a>(statement: &'t Statement<'a>) -> Option<&'t Pipeline<'a>> {
    let [tried, success, failure] = &statement.pipelines[..] else { return None };
    let is_try = matches!(statement.joins[..], [Join::And, Join::Or])
        && !tried.is_negated
        && final_command(success).is_some_and(|it| it.program() == "break")
        && only_keeps_books(failure, &CLEANUP)
        && final_command(failure)
            .is_some_and(|it| !matches!(it.program(), "true" | ":" | "break" | "exit" | "return"));
    is_try.then_some(tried)
}

/// The first pipeline whose exit code the next statement reads, and the variable that has it: `?`, or the `code` of
/// `code=$?`.
fn read_exit_code<'t, 'a>(body: &'t List<'a>, text: &str) -> Option<(&'t Pipeline<'a>, &'a str)> {
    body.windows(2).find_map(|pair| {
        let [tried] = &pair[0].pipelines[..] else { return None };
        let mut reader = pair[1].commands().next()?;
        if let Kind::Choice { conditions, .. } = &reader.kind {
            reader = conditions.first()?.first()?.commands().next()?;
        }
        let name = if is_question(reader) {
            text[reader.span.clone()].contains("$?").then_some("?")?
        } else if matches!(reader.program(), "" | "local" | "declare" | "export") {
            let mut words = reader.assignments.iter().chain(&reader.words);
            words.find_map(|word| word.text.strip_suffix("=$?").or(word.text.strip_suffix("=\"$?\"")))?
        } else {
            return None;
        };
        (!tried.is_negated && pair[0].background.is_none()).then_some((tried, name))
    })
}

/// What a test such as `[ $code -eq 0 ]` answers for 0, if it answers the opposite for all other exit codes.
fn answer_to_zero(test: &Pipeline<'_>, name: &str, text: &str) -> Option<bool> {
    let command = test.commands.last().filter(|it| is_question(it))?;
    let written = &text[command.span.clone()];
    let is_decoration = |c: char| c.is_whitespace() || "[](){}$\"'".contains(c);
    let bare = written.strip_prefix("test").unwrap_or(written).replace(is_decoration, "");
    match bare.strip_prefix(name)? {
        "-eq0" | "=0" | "==0" => Some(true),
        "-ne0" | "!=0" | "-gt0" | ">0" => Some(false),
        _ => None,
    }
}

/// The number of pipelines in a loop that do more than count, pause and run the programs of `cleanup`.
fn jobs(command: &Command<'_>, cleanup: &[&str]) -> usize {
    let mut jobs = 0;
    for outer in command.statements() {
        let mut statements = vec![outer];
        while let Some(statement) = statements.pop() {
            for pipeline in &statement.pipelines {
                match &pipeline.commands[..] {
                    [only] if only.statements().next().is_some() => statements.extend(only.statements()),
                    _ => jobs += usize::from(!only_keeps_books(pipeline, cleanup)),
                }
            }
        }
    }
    jobs
}

/// Whether it only asks, counts, pauses or jumps. An assignment such as `ok=1` does more: it keeps the result.
fn only_counts(pipeline: &Pipeline<'_>) -> bool {
    only_keeps_books(pipeline, &[])
}

/// The same, apart from the programs of `cleanup`.
fn only_keeps_books(pipeline: &Pipeline<'_>, cleanup: &[&str]) -> bool {
    let Some(last) = pipeline.commands.last() else { return true };
    match last.kind {
        _ if is_question(last) => true,
        Kind::Simple if last.words.is_empty() => last.assignments.iter().all(|it| it.text.contains("$((")),
        Kind::Simple => pipeline
            .commands
            .iter()
            .all(|it| BOOKKEEPING.contains(&it.program()) || cleanup.contains(&it.program())),
        _ => last.statements().flat_map(|it| &it.pipelines).all(|it| only_keeps_books(it, cleanup)),
    }
}
