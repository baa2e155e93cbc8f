//! Exit codes that are answers, such as the 1 of `grep -c` without a match. Each function returns the highest such
//! code, which is 0 for most programs.

use super::handling::{Fate, fate};
use super::questions::{TESTS, acts_as, is_denial, is_lookup, is_question, search_of_xargs, switch};
use crate::syntax::{Command, Kind, List, Pipeline, Redirection, Statement};
use std::collections::BTreeMap;

/// The code of `xargs` if a program has failed.
const XARGS_FAILED: u8 = 123;
/// What a function that only asks a question may run besides it.
const WORDS_OF_PREDICATES: [&str; 7] = ["", "return", "local", "echo", "true", "false", ":"];

/// How the text uses a command.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// It stands before `&&`.
    pub is_asked: bool,
    /// A pipe or a substitution reads its output.
    pub is_read: bool,
}

/// The answers of a function of the text.
#[derive(Debug, Clone, Copy)]
struct Function {
    when_asked: u8,
    otherwise: u8,
}

#[derive(Debug, Default)]
pub struct Answers<'a> {
    functions: BTreeMap<&'a str, Function>,
    /// In the `check` of a contract, "no match" and "different" are verdicts.
    pub is_check: bool,
}

impl<'a> Answers<'a> {
    pub fn define(&mut self, name: &'a str, body: &Command<'a>) {
        let mut returns_early = false;
        body.walk(&mut |command| returns_early |= command.statements().any(returns_answer));
        let otherwise = self.of_command(body, Usage::default()).max(u8::from(returns_early));
        let when_asked = self.of_command(body, Usage { is_asked: true, is_read: false });
        let when_asked = when_asked.max(otherwise).max(u8::from(is_predicate(body)));
        self.functions.insert(name, Function { when_asked, otherwise });
    }

    /// Whether an answer of this function looks like a failure that it reports with `return 1`.
    pub fn is_ambiguous(&self, name: &str, body: &Command<'_>) -> bool {
        let function = self.functions.get(name);
        function.is_some_and(|it| it.otherwise > 0 || (it.when_asked > 0 && !is_predicate(body)))
    }

    pub fn has_functions(&self) -> bool {
        !self.functions.is_empty()
    }

    /// Whether the command may call a function of the text.
    pub fn may_call(&self, command: &Command<'_>) -> bool {
        let name = command.program();
        self.functions.contains_key(name) || (self.has_functions() && name.starts_with('$'))
    }

    pub fn of_list(&self, list: &List<'_>, usage: Usage) -> u8 {
        list.last().filter(|last| last.background.is_none()).map_or(0, |last| self.of_statement(last, usage))
    }

    pub fn of_statement(&self, statement: &Statement<'_>, usage: Usage) -> u8 {
        let answers =
            statement.pipelines.iter().enumerate().map(|(at, pipeline)| match fate(statement, at) {
                Fate::Last => self.of_pipeline(pipeline, usage),
                Fate::BeforeAnd => self.of_pipeline(pipeline, Usage { is_asked: true, ..usage }),
                Fate::Tried | Fate::BeforeJump => u8::MAX,
                Fate::Handled | Fate::Fatal => 0,
            });
        answers.max().unwrap_or(0)
    }

    pub fn of_pipeline(&self, pipeline: &Pipeline<'_>, usage: Usage) -> u8 {
        if pipeline.is_negated {
            u8::from(usage.is_asked || !is_denial(pipeline))
        } else if usage.is_asked && switch(pipeline).is_some() {
            1
        } else {
            pipeline.commands.last().map_or(0, |it| self.of_command(it, usage))
        }
    }

    pub fn of_command(&self, command: &Command<'_>, usage: Usage) -> u8 {
        match &command.kind {
            Kind::Simple => self.of_simple(command, usage),
            Kind::Test | Kind::Arithmetic if usage.is_asked => 2,
            Kind::Arithmetic => u8::from(command.words.iter().any(|word| assigns(word.text))),
            Kind::Group(list) | Kind::Subshell(list) => self.of_list(list, usage),
            Kind::Choice { branches, .. } => {
                branches.iter().map(|it| self.of_list(it, usage)).max().unwrap_or(0)
            }
            // The body of a loop gets an end that drops its answer.
            Kind::Test | Kind::Loop { .. } | Kind::Function { .. } => 0,
        }
    }

    fn of_simple(&self, command: &Command<'_>, usage: Usage) -> u8 {
        let name = command.program();
        if let Some(substitution) = command.decisive_substitution() {
            return self.of_list(&substitution.body, Usage { is_read: true, ..usage });
        }
        if let Some(function) = self.functions.get(name) {
            return if usage.is_asked { function.when_asked } else { function.otherwise };
        }
        let stdout = command.redirections.iter().find(|it| matches!(it.operator, ">" | "1>" | ">>" | "&>"));
        let is_quiet = stdout.is_some_and(is_discarded) || command.arguments().any(|word| word == "--quiet");
        let is_kept = stdout.is_some() && !is_quiet && !self.is_check;
        let is_assertion = is_quiet || command.has_option("q");
        let may_find_nothing = !is_assertion && (usage.is_read || !self.is_check);
        let name = acts_as(command);
        match name {
            _ if is_lookup(command) && (usage.is_asked || usage.is_read) => 127,
            _ if TESTS.contains(&name) && usage.is_asked => 2,
            "grep" | "pgrep" => u8::from(may_find_nothing),
            "xargs" if search_of_xargs(command).is_some() && (usage.is_asked || may_find_nothing) => {
                XARGS_FAILED
            }
            "diff" | "cmp" | "expr" => u8::from(usage.is_read || is_kept),
            // As in `last=$(ls ckpt/* 2>/dev/null | tail -n 1)`: the text expects that the files can be missing.
            "ls" | "cat" | "find" if usage.is_read && hides_errors(command) => 2,
            // The end of the input, the value 0, and a process that has already ended.
            "read" | "let" | "kill" | "pkill" | "killall" => 1,
            _ => 0,
        }
    }
}

/// Whether the statement is like `[ -e f ] || return`.
pub fn returns_answer(statement: &Statement<'_>) -> bool {
    let mut last = statement.pipelines.iter().rev().filter_map(|pipeline| pipeline.commands.last());
    last.next().is_some_and(|it| it.program() == "return" && it.words.len() == 1)
        && last.next().is_some_and(is_question)
}

/// Whether a question has a code of its own for a file that it cannot read, and the text does not expect that.
pub fn reports_errors(pipeline: &Pipeline<'_>) -> bool {
    pipeline.commands.last().is_some_and(|it| match acts_as(it) {
        _ if hides_errors(it) => false,
        "grep" => !it.has_option("s") && it.program() != "find",
        name => matches!(name, "diff" | "cmp"),
    })
}

/// Whether a function runs nothing but questions, so that its `return 1` is an answer too.
fn is_predicate(body: &Command<'_>) -> bool {
    let mut only_asks = true;
    body.walk(&mut |it| only_asks &= is_question(it) || WORDS_OF_PREDICATES.contains(&it.program()));
    only_asks
}

fn is_discarded(redirection: &Redirection<'_>) -> bool {
    redirection.target.unquoted() == "/dev/null"
}

fn hides_errors(command: &Command<'_>) -> bool {
    command.redirections.iter().any(|it| it.operator == "2>" && is_discarded(it))
}

/// Whether arithmetic changes a variable, as `((i++))` does.
pub fn assigns(text: &str) -> bool {
    let rest = ["==", "!=", "<=", ">="].iter().fold(text.to_owned(), |rest, sign| rest.replace(sign, ""));
    rest.contains('=') || rest.contains("++") || rest.contains("--")
}
