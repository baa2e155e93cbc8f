//! Decides for each pipeline who looks at its exit code, and inserts its check.

use super::answers::{Usage, reports_errors, returns_answer};
use super::handling::{Fate, Reading, fate, reading};
use super::questions::{acts_as, is_denial, is_question, switch};
use super::writer::{Dialect, Habit, Writer};
use crate::runtime::Part;
use crate::syntax::{Command, Kind, List, Pipeline, Statement};

/// Programs that SIGPIPE ends. Others may ignore it, and exit with a code of their own.
const ENDED_BY_SIGPIPE: [&str; 18] = [
    "yes", "cat", "echo", "printf", "seq", "sort", "uniq", "ls", "find", "grep", "head", "tail", "tr", "cut",
    "sed", "awk", "tee", "shuf",
];
/// Commands that cannot fail, or after which nothing runs.
const NEVER_CHECKED: [&str; 8] = [":", "true", "break", "continue", "exit", "return", "set", "wait"];

/// Who looks at the exit code of the last command of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Checked,
    /// It is checked, and a question may answer "no".
    Asked,
    /// The shell that has started this one checks it. Without a check here, bash needs no second process.
    PassedOn,
    /// It is the exit code of the task.
    Final,
    /// The text does.
    Handled,
}

/// The process in which a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Main,
    /// A subshell or a function.
    Inner,
    /// The same, with a last command whose answer looks like an `exit 1`.
    Answering,
}

/// What surrounds a command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context {
    /// Whether the commands before the last one are checked.
    pub is_checked: bool,
    pub end: End,
    pub place: Place,
    /// A pipe or a substitution reads the output.
    pub is_read: bool,
    /// A `wait` that a signal interrupts is repeated.
    pub waits_again: bool,
}

impl Context {
    pub const CHECKED: Self =
        Self { is_checked: true, end: End::Checked, place: Place::Main, is_read: false, waits_again: false };

    /// For a command that is not the last one.
    pub fn inner(self) -> Self {
        Self { end: if self.is_checked { End::Checked } else { End::Handled }, ..self }
    }

    pub fn unchecked(self) -> Self {
        Self { is_checked: false, end: End::Handled, ..self }
    }

    /// For commands of which the exit code of only some can be passed on.
    pub fn without_passing(self) -> Self {
        if matches!(self.end, End::PassedOn | End::Final) { self.inner() } else { self }
    }

    pub fn usage(self) -> Usage {
        Usage { is_asked: self.end == End::Asked, is_read: self.is_read }
    }

    pub fn in_subshell(self, answer: u8) -> Self {
        Self { place: if answer > 0 { Place::Answering } else { Place::Inner }, ..self }
    }
}

impl<'a> Writer<'a> {
    pub(super) fn list(&mut self, list: &'a List<'a>, context: Context) {
        for (at, statement) in list.iter().enumerate() {
            let next = list.get(at + 1);
            let next_program = next.and_then(|it| it.commands().next()).map_or("", Command::program);
            let mut own = if next.is_some() { context.inner() } else { context };
            own.waits_again |= next_program == "wait";
            match (
                statement.background,
                next.map_or(Reading::None, |next| reading(next, self.text, self.loop_head)),
            ) {
                (Some(_), _) if next_program == "disown" => self.statement(statement, own.unchecked()),
                (Some(end), _) => self.job(statement, end, context.inner()),
                (None, Reading::None) => self.statement(statement, own),
                (None, Reading::Status) => self.statement(statement, Context { end: End::Handled, ..own }),
                (None, Reading::PipeStatus) => {
                    statement.commands().for_each(|command| self.command(command, own.unchecked()));
                }
            }
        }
    }

    fn statement(&mut self, statement: &'a Statement<'a>, context: Context) {
        let is_alone = statement.pipelines.len() == 1;
        let can_pass = is_alone || self.answers.of_statement(statement, context.usage()) == 0;
        for (at, pipeline) in statement.pipelines.iter().enumerate() {
            let fate = fate(statement, at);
            let own = match fate {
                _ if pipeline.is_negated => context.unchecked(),
                Fate::Last if returns_answer(statement) => context.unchecked(),
                Fate::Last if can_pass => context,
                Fate::Last => context.without_passing(),
                Fate::BeforeAnd if context.end != End::Handled => Context { end: End::Asked, ..context },
                Fate::BeforeAnd => context,
                Fate::Fatal => Context { end: End::Handled, ..context },
                Fate::Handled | Fate::Tried | Fate::BeforeJump => context.unchecked(),
            };
            // A check is a list, which needs braces between `&&` and `||`.
            self.insert(pipeline.span.start, "");
            let opening = self.edits.len() - 1;
            let asks = pipeline.is_negated || pipeline.commands.last().is_some_and(is_question);
            let is_try = self.tries.contains(&pipeline.span.start)
                || (fate == Fate::Tried && context.is_checked && !asks);
            let is_assertion = fate == Fate::Last && context.end == End::Checked && is_denial(pipeline);
            let own_check = if is_try {
                Some(self.tried(pipeline))
            } else {
                (is_assertion && reports_errors(pipeline)).then(|| self.check(&pipeline.span, 1))
            };
            // It needs the exit code from before a `!`.
            let is_braced = own_check.is_some() && pipeline.is_negated;
            if is_braced {
                self.insert(pipeline.commands[0].span.start, "{ ");
            }
            let mut is_list = self.pipeline(pipeline, own);
            if let Some(check) = own_check {
                self.insert(pipeline.span.end, format!("; {check}{}", if is_braced { "; }" } else { "" }));
                is_list = true;
            }
            if is_assertion {
                let check = self.check(&pipeline.span, 0);
                self.insert(pipeline.span.end, format!("; {check}"));
                is_list = true;
            }
            if is_list && !is_alone {
                "{ ".clone_into(&mut self.edits[opening].1);
                self.insert(pipeline.span.end, "; }");
            }
        }
    }

    /// The call that keeps the exit code of a try for the end of its loop.
    fn tried(&mut self, pipeline: &Pipeline<'_>) -> String {
        self.has_try = true;
        let site = self.site(&pipeline.span);
        self.call(Part::Retries, &format!("_muster_tried {site} {}", switch(pipeline).unwrap_or("-")))
    }

    /// A statement in the background, whose `&` ends at `end`.
    fn job(&mut self, statement: &'a Statement<'a>, end: usize, context: Context) {
        let answer = self.answers.of_statement(statement, context.usage());
        let own = Context { end: End::PassedOn, ..context.in_subshell(answer) };
        let only = statement.pipelines.first().filter(|it| statement.joins.is_empty() && !it.is_negated);
        if !context.is_checked {
            let commands = statement.commands();
            return commands.for_each(|command| self.command(command, own.unchecked()));
        }
        self.habits.insert(Habit::StartsJobs);
        if let Some(pipeline) = only {
            self.hoist(pipeline, context);
        }
        let fork = self.call(Part::Jobs, "_muster_fork");
        self.insert(statement.span.start, format!("{fork}; "));
        match only {
            // `kill %1` would end the shell around a program, and not the program.
            Some(pipeline) => self.elements(pipeline, own, !self.has(Habit::KillsJobs)),
            None => self.statement(statement, own),
        }
        let site = self.site(&statement.span);
        let started = self.call(Part::Jobs, &format!("_muster_started {site} {answer}"));
        self.insert(end, format!(" {started}; "));
    }

    /// Returns whether the pipeline has become a list.
    fn pipeline(&mut self, pipeline: &'a Pipeline<'a>, context: Context) -> bool {
        let has_hoisted = self.hoist(pipeline, context);
        let check = match &pipeline.commands[..] {
            [only] => {
                self.command(only, context);
                if let Some(value) = switch(pipeline).filter(|_| context.end == End::Asked) {
                    let site = self.site(&pipeline.span);
                    Some(self.call(Part::Switches, &format!("_muster_switch {site} {value}")))
                } else {
                    let has_no_value = self.drop_value(only, context);
                    let answer =
                        if has_no_value { 0 } else { self.answers.of_command(only, context.usage()) };
                    self.needs_check(only, context).then(|| self.check(&pipeline.span, answer))
                }
            }
            _ => self.pipe(pipeline, context),
        };
        let Some(check) = check else { return has_hoisted };
        self.insert(pipeline.span.end, format!("; {check}"));
        true
    }

    fn needs_check(&self, command: &Command<'_>, context: Context) -> bool {
        let mut documents = command.redirections.iter().filter_map(|it| it.document);
        let may_note = command.substitutions().any(|it| !self.is_hoisted(it))
            || documents.any(|number| !self.tree.documents[number].is_empty());
        let can_fail = match &command.kind {
            Kind::Simple => !command.words.is_empty() && !NEVER_CHECKED.contains(&command.program()),
            Kind::Test | Kind::Arithmetic | Kind::Subshell(_) => true,
            Kind::Loop { .. } => self.is_counting_loop(command),
            Kind::Group(_) | Kind::Choice { .. } | Kind::Function { .. } => false,
        };
        match context.end {
            End::Checked | End::Asked => can_fail || may_note || !command.redirections.is_empty(),
            End::Final => may_note,
            End::PassedOn | End::Handled => false,
        }
    }

    /// Returns the check of a pipe.
    fn pipe(&mut self, pipeline: &'a Pipeline<'a>, context: Context) -> Option<String> {
        let context = context.without_passing();
        let is_bash = self.setting.dialect == Dialect::Bash;
        let answers: Vec<u8> = (0..pipeline.commands.len())
            .map(|at| {
                self.answers
                    .of_command(&pipeline.commands[at], self.of_element(pipeline, at, context).usage())
            })
            .collect();
        // The exit code of such a condition is the answer of its last program, as in a terminal.
        let is_left = context.end == End::Handled
            && (pipeline.is_negated
                || pipeline.commands.last().is_some_and(is_question)
                || pipeline.commands[1..].iter().any(ends_early));
        if !is_bash && context.end == End::Handled && !is_left {
            self.insert(pipeline.span.start, " ( set -o pipefail; ");
            self.elements(pipeline, context, false);
            self.insert(pipeline.span.end, " )");
            return None;
        }
        self.elements(pipeline, context, !is_bash);
        if is_left {
            return None;
        }
        if !is_bash {
            return Some(self.check(&pipeline.span, *answers.last()?));
        }
        let site = if context.end == End::Handled { 0 } else { self.site(&pipeline.span) };
        let answers: Vec<String> = answers.iter().map(u8::to_string).collect();
        Some(self.call(Part::Pipes, &format!("_muster_pipe {site} {}", answers.join(","))))
    }

    fn of_element(&self, pipeline: &Pipeline<'_>, at: usize, context: Context) -> Context {
        if at + 1 == pipeline.commands.len() {
            return context;
        }
        let own = if context.end == End::Handled { context } else { context.inner() };
        Context { is_read: context.is_read || !self.answers.is_check, ..own }
    }

    /// The commands of a pipeline. With `checks_writers`, each but the last notes its failure itself.
    fn elements(&mut self, pipeline: &'a Pipeline<'a>, context: Context, checks_writers: bool) {
        let commands = &pipeline.commands;
        self.habits.extend((commands.len() > 1).then_some(Habit::Pipes));
        let is_checked = context.end != End::Handled;
        let reader = commands.iter().rposition(ends_early).filter(|_| is_checked).unwrap_or(0);
        let may_ignore_sigpipe = |command: &Command<'_>| !ENDED_BY_SIGPIPE.contains(&command.program());
        for (at, command) in commands.iter().enumerate() {
            let own = self.of_element(pipeline, at, context);
            let answer = self.answers.of_command(command, own.usage());
            let is_cut = at < reader && may_ignore_sigpipe(command);
            let is_wrapped = is_cut || (checks_writers && is_checked && at + 1 < commands.len());
            let drains = at == reader && commands[..at].iter().any(may_ignore_sigpipe);
            if is_wrapped || drains {
                self.insert(command.span.start, if is_cut { "{ _muster_cut=1; " } else { "{ " });
            }
            self.command(command, own.in_subshell(answer));
            if is_wrapped {
                let check = self.check(&pipeline.span, answer);
                self.insert(command.span.end, format!("; {check}"));
            }
            if drains {
                let drain = self.call(Part::Drain, "_muster_drain");
                self.insert(command.span.end, format!("; {drain}"));
            }
            if is_wrapped || drains {
                self.insert(command.span.end, "; }");
            }
        }
    }
}

/// Whether the command may end before it has read all of its input.
fn ends_early(command: &Command<'_>) -> bool {
    let has = |part: &str| command.arguments().any(|word| word.contains(part));
    match acts_as(command) {
        "head" | "read" | "cmp" => true,
        "grep" => command.has_option("qml") || has("--quiet") || has("--max-count"),
        "sed" => command.arguments().any(|word| word.trim_end_matches(['}', ';', ' ']).ends_with(['q', 'Q'])),
        "awk" => has("exit"),
        _ => {
            let mut is_found = false;
            if !matches!(command.kind, Kind::Simple) {
                command.walk(&mut |it| is_found |= matches!(it.program(), "break" | "head"));
            }
            is_found
        }
    }
}
