//! Inserts the checks inside of a command: into its lists and substitutions, and for the builtins that matter.

use super::questions::{is_question, search_of_xargs};
use super::statements::{Context, End, Place};
use super::writer::{Habit, Writer};
use crate::invocation::{Invocation, Source};
use crate::runtime::{Part, quoted};
use crate::start::{Purpose, VERB};
use crate::syntax::{Command, Kind, List, Pipeline, Span, Statement, Substitution, Word};

/// The first arguments of a `kill` that ends nothing.
const NO_KILLS: [&str; 6] = ["0", "l", "USR1", "USR2", "STOP", "CONT"];
/// `xargs` exits with 123 both for "no match" and for an error of `grep`. After the code 255, it exits with 124.
/// SIGPIPE is passed on, because it comes from a reader that has enough.
const ERROR_AS_255: &str =
    r#"/bin/sh -c '"$0" "$@"; case $? in 0) exit 0 ;; 1) exit 1 ;; 141) kill -s PIPE $$ ;; esac; exit 255' "#;

impl<'a> Writer<'a> {
    /// Moves the substitutions of the first command before the pipeline, so that a program does not start with the
    /// output of one that has failed. Returns whether there was one.
    pub(super) fn hoist(&mut self, pipeline: &'a Pipeline<'a>, context: Context) -> bool {
        let command = &pipeline.commands[0];
        if !context.is_checked || !can_hoist(command) {
            return false;
        }
        let is_asked = matches!(context.end, End::Asked | End::Handled) && is_question(command);
        let mut moved = String::new();
        for substitution in movable(command) {
            let first = self.edits.len();
            let answer =
                self.substitution(substitution, context, if is_asked { End::Asked } else { End::PassedOn });
            let text = self.rendered(substitution.span.clone(), first);
            let name = format!("_muster_{}", substitution.span.start);
            self.edits.push((substitution.span.clone(), format!("${{{name}}}")));
            self.hoisted.insert(substitution.span.start);
            let check = self.check(&command.span, answer);
            moved.extend([&name, "=", &text, "; ", &check, "; "]);
        }
        let has_moved = !moved.is_empty();
        self.insert(pipeline.span.start, moved);
        has_moved
    }

    /// Whether an edit has replaced this substitution.
    pub(super) fn is_hoisted(&self, substitution: &Substitution<'_>) -> bool {
        self.hoisted.contains(&substitution.span.start)
    }

    /// Returns its highest answer.
    fn substitution(&mut self, substitution: &'a Substitution<'a>, context: Context, end: End) -> u8 {
        let own = Context { end, is_read: true, ..context };
        let answer = self.answers.of_list(&substitution.body, own.usage());
        let only = substitution.body.first().and_then(Statement::only_command);
        let only = only.filter(|it| substitution.body.len() == 1 && matches!(it.kind, Kind::Simple));
        // With anything after it, `$(<file)` would not read the file.
        if only.is_some_and(|it| it.words.is_empty() && it.assignments.is_empty()) {
            return answer;
        }
        let Span { start, end } = substitution.span;
        if !has_document(&substitution.body) || self.text[start..].starts_with('`') {
            self.list(&substitution.body, own.in_subshell(answer));
        } else if !self.is_in_eval {
            // Bash 5.2 prints a substitution and reads it again, and loses a `;` after a here-document there.
            let first = self.edits.len();
            self.is_in_eval = true;
            self.list(&substitution.body, own.in_subshell(answer));
            self.is_in_eval = false;
            if self.edits[first..].iter().any(|(_, text)| !text.is_empty()) {
                let body = self.rendered(start + 2..end - 1, first);
                self.edits.push((start + 2..end - 1, format!("eval {}", quoted(&body))));
            }
        }
        answer
    }

    pub(super) fn command(&mut self, command: &'a Command<'a>, context: Context) {
        match &command.kind {
            Kind::Simple => return self.simple(command, context),
            Kind::Test | Kind::Arithmetic => {}
            Kind::Group(list) => self.list(list, context),
            Kind::Subshell(list) => {
                let answer = self.answers.of_list(list, context.usage());
                self.list(list, context.in_subshell(answer));
            }
            Kind::Choice { conditions, branches } => {
                conditions.iter().for_each(|list| self.condition(list, context));
                branches.iter().for_each(|list| self.list(list, context.without_passing()));
            }
            Kind::Loop { condition, body } => self.repetition(command, condition, body, context),
            Kind::Function { name, body } => self.function(name, body),
        }
        self.remaining_substitutions(command, context);
    }

    /// Those that stay in their place note a failure, which the check of their command finds.
    fn remaining_substitutions(&mut self, command: &'a Command<'a>, context: Context) {
        let decisive = command.decisive_substitution().map(|it| it.span.start);
        let documents = command.redirections.iter().filter_map(|it| it.document);
        let tree = self.tree;
        for substitution in
            command.substitutions().chain(documents.flat_map(|number| &tree.documents[number]))
        {
            if self.is_hoisted(substitution) {
                continue;
            }
            // `exec > >(tee log)` lasts as long as the shell.
            let outer = if command.program() == "exec" && command.words.len() == 1 {
                context.unchecked()
            } else {
                context
            };
            let is_decisive = decisive == Some(substitution.span.start) && substitution.runs_first;
            let end = match outer.end {
                End::Handled | End::Asked if is_decisive => outer.end,
                _ if is_decisive => End::PassedOn,
                End::Asked if is_question(command) => End::Asked,
                _ => outer.inner().end,
            };
            if outer.is_checked && self.text[substitution.span.clone()].starts_with("<(") {
                self.insert(substitution.span.start + 2, "_muster_cut=1; ");
            }
            self.substitution(substitution, outer, end);
        }
    }

    fn repetition(
        &mut self,
        command: &Command<'_>,
        condition: &'a List<'a>,
        body: &'a List<'a>,
        context: Context,
    ) {
        let context = Context { waits_again: true, ..context.inner() };
        self.insert(command.span.start, "");
        let opening = self.edits.len() - 1;
        let outer_has_try = std::mem::take(&mut self.has_try);
        if context.is_checked {
            self.tries.extend(self.loops.tries(command, self.text));
        }
        self.list(condition, context.unchecked());
        let head = condition.last().map_or("", |last| &self.text[command.span.start..last.span.end]);
        let outer_head = std::mem::replace(&mut self.loop_head, head);
        self.list(body, context);
        self.loop_head = outer_head;
        if let Some(last) = body.last()
            && context.is_checked
            && self.answers.of_list(body, context.usage()) > 0
        {
            self.insert(last.span.end, "; :");
        }
        if std::mem::replace(&mut self.has_try, outer_has_try) {
            "{ ".clone_into(&mut self.edits[opening].1);
            let call = self.call(Part::Retries, "_muster_gave_up");
            self.insert(command.span.end, format!("; {call}; }}"));
        }
    }

    /// Only the caller knows whether the last command asks a question. In a condition, it turns all checks off.
    fn function(&mut self, name: &str, body: &'a Command<'a>) {
        if !self.has(Habit::PrintsFunctions) {
            let place = if self.answers.is_ambiguous(name, body) { Place::Answering } else { Place::Inner };
            self.command(body, Context { end: End::Asked, place, ..Context::CHECKED });
        }
    }

    fn simple(&mut self, command: &'a Command<'a>, context: Context) {
        if context.end == End::Handled && self.answers.may_call(command) {
            self.parts.insert(Part::Checks);
            self.insert(command.words[0].span.start, "_muster_ask ");
        }
        let before = match command.words.first().map_or("", |word| word.text) {
            "set" => errexit_of(command).map(|is_on| format!("_muster_off={}", if is_on { "" } else { "1" })),
            "disown" => Some("_muster_jobs=".to_owned()),
            "exit" | "return" if context.is_checked && context.place == Place::Answering => {
                self.exit(command)
            }
            "exit"
                if context.is_checked
                    && self.has(Habit::StartsJobs)
                    && command.arguments().all(|it| it == "0") =>
            {
                Some(self.call(Part::Jobs, "_muster_ended_jobs"))
            }
            "wait" => {
                self.wait(command, context);
                None
            }
            "kill" => {
                self.kill(command, context);
                None
            }
            "xargs" => {
                self.xargs(command, context);
                None
            }
            _ => {
                self.nested_shell(command, context);
                None
            }
        };
        if let Some(before) = &before {
            self.insert(command.span.start, format!("{{ {before}; "));
        }
        self.remaining_substitutions(command, context);
        if before.is_some() {
            self.insert(command.span.end, "; }");
        }
    }

    /// The check of the code of an `exit` or `return`, which the caller would take for an answer.
    fn exit(&mut self, command: &Command<'_>) -> Option<String> {
        let status = match command.words.get(1) {
            None => String::new(),
            Some(code) if code.text == "0" || !code.substitutions.is_empty() => return None,
            Some(code) => format!("(exit {}) && :; ", code.text),
        };
        Some(status + &self.check(&command.span, 0))
    }

    fn wait(&mut self, command: &Command<'_>, context: Context) {
        let mode = match context.end {
            End::Handled => "handled",
            _ if context.waits_again => "repeated",
            _ => "checked",
        };
        let site = self.site(&command.span);
        self.replace_program(command, format!("_muster_wait {site} {mode}"));
    }

    fn kill(&mut self, command: &Command<'_>, context: Context) {
        let options = command.arguments().next().filter(|word| word.starts_with('-'));
        let signal = options.and_then(|_| command.arguments().find(|word| *word != "-s")).unwrap_or_default();
        if NO_KILLS.contains(&signal.trim_start_matches('-').trim_start_matches("SIG")) {
            return;
        }
        if context.place != Place::Main {
            self.habits.insert(Habit::KillsUnseen);
        }
        self.replace_program(command, "_muster_kill".to_owned());
    }

    fn replace_program(&mut self, command: &Command<'_>, call: String) {
        self.parts.extend([Part::Checks, Part::Jobs]);
        self.edits.push((command.words[0].span.clone(), call));
    }

    fn xargs(&mut self, command: &Command<'_>, context: Context) {
        let Some(search) = search_of_xargs(command) else { return };
        // `-I @` would replace a part of the inserted text.
        let mut options = command.words.iter().take_while(|word| word.span.start < search.span.start);
        let has_own_mark = options
            .any(|word| word.text.starts_with("-I") || word.text.contains("--replace="))
            && !command.arguments().any(|word| word.contains("{}"));
        if !has_own_mark && !matches!(context.end, End::Asked | End::Handled) {
            self.insert(search.span.start, ERROR_AS_255);
        }
    }

    /// A script in a file is a program with an exit code of its own. It may go on after failures on purpose.
    fn nested_shell(&mut self, command: &Command<'_>, context: Context) {
        let Some(muster) = self.setting.muster.filter(|_| context.is_checked) else { return };
        let words: Vec<&str> = command.words.iter().map(Word::unquoted).collect();
        let Some(Invocation { shell_at, source, .. }) = Invocation::find(&words) else { return };
        let purpose = if context.end == End::Final { self.setting.purpose } else { Purpose::Nested };
        let mut operators = command.redirections.iter().map(|it| it.operator);
        let is_checked = match source {
            Source::Argument => true,
            Source::File => false,
            Source::Input => operators.any(|it| it.starts_with("<<")),
        };
        if is_checked {
            let verb = format!("{} {VERB} {} ", quoted(muster), purpose.name());
            self.insert(command.words[shell_at].span.start, verb);
        }
    }
}

/// A moved substitution would change `$?` and `$_`. In `[[ … ]]`, it may not run at all, and in the head of
/// a loop it has the redirections of the loop.
fn can_hoist(command: &Command<'_>) -> bool {
    let reads_state =
        |word: &Word<'_>| ["$?", "$_", "PIPESTATUS"].iter().any(|name| word.text.contains(name));
    let can_move = match command.kind {
        Kind::Simple => true,
        Kind::Test => false,
        _ => command.redirections.is_empty(),
    };
    can_move && !command.assignments.iter().chain(&command.words).any(reads_state)
}

pub(super) fn has_document(list: &List<'_>) -> bool {
    let mut is_found = false;
    for command in list.iter().flat_map(Statement::commands) {
        command.walk(&mut |it| is_found |= it.redirections.iter().any(|it| it.document.is_some()));
    }
    is_found
}

/// The substitutions that always run before the command. A later assignment may use an earlier one.
fn movable<'t, 'a>(command: &'t Command<'a>) -> impl Iterator<Item = &'t Substitution<'a>> {
    let assignment = command.assignments.first().filter(|_| !command.words.is_empty());
    let words = assignment.into_iter().chain(&command.words);
    words.flat_map(|word| &word.substitutions).filter(|it| it.runs_first)
}

/// Whether this `set` turns `-e` on or off. After `set +e`, the text handles all failures itself.
fn errexit_of(command: &Command<'_>) -> Option<bool> {
    let mut found = None;
    let mut previous = "";
    for word in command.arguments().take_while(|word| *word != "--") {
        let option = if word == "errexit" { previous } else { word };
        if option.starts_with(['-', '+']) && word.contains('e') {
            found = Some(option.starts_with('-'));
        }
        previous = word;
    }
    found
}
