//! The edits of a text, and what they need from the runtime.

use super::answers::{Answers, Usage};
use super::retries::Loops;
use super::statements::{Context, End};
use crate::failures::excerpt;
use crate::invocation::Shell;
use crate::runtime::{Part, definitions, quoted};
use crate::start::Purpose;
use crate::syntax::{Command, Kind, Span, Statement, Tree, parse};
use std::collections::BTreeSet;

/// For a text that the parser cannot read. It loses no more failures than the options of the shell do.
const UNPARSED: &str = "set -e; ! (set -o pipefail) 2>/dev/null || set -o pipefail; ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Bash,
    /// It lacks `PIPESTATUS` and the trap for `ERR`.
    Sh,
}

#[derive(Debug, Clone, Copy)]
pub struct Setting<'a> {
    pub dialect: Dialect,
    pub shell: &'a Shell<'a>,
    pub purpose: Purpose,
    pub muster: Option<&'a str>,
    /// It has a `#!` line.
    pub is_script: bool,
}

#[derive(Debug)]
pub struct Checked {
    pub text: String,
    pub has_pipe: bool,
    pub depends_on_dialect: bool,
}

/// What a text does somewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Habit {
    Pipes,
    StartsJobs,
    /// `kill %1` and `kill $(jobs -p)`.
    KillsJobs,
    /// It kills by name or in a subshell, so that the shell does not know the victim.
    KillsUnseen,
    SendsSigkill,
    Traces,
    SetsErrexit,
    TrapsErrors,
    ExportsFunctions,
    /// It sends its functions elsewhere, with `declare -f`.
    PrintsFunctions,
    ReadsLastArgument,
}

pub(super) struct Writer<'a> {
    pub text: &'a str,
    pub tree: &'a Tree<'a>,
    pub setting: Setting<'a>,
    pub answers: Answers<'a>,
    pub habits: BTreeSet<Habit>,
    pub parts: BTreeSet<Part>,
    pub edits: Vec<(Span, String)>,
    /// The positions of the substitutions that were moved before their command.
    pub hoisted: BTreeSet<usize>,
    pub loops: Loops,
    /// The positions of the pipelines that a checked loop repeats until they succeed.
    pub tries: BTreeSet<usize>,
    /// Whether the current loop has a try.
    pub has_try: bool,
    /// The condition of the current loop.
    pub loop_head: &'a str,
    /// Whether the current substitution is quoted for `eval`. Each further level would triple its quotes.
    pub is_in_eval: bool,
    /// The start of each line.
    lines: Vec<usize>,
    sites: Vec<String>,
}

pub fn with_checks(text: &str, setting: Setting<'_>) -> Checked {
    let first = if setting.is_script { text.find('\n').map_or(text.len(), |at| at + 1) } else { 0 };
    let Some(tree) = parse(text) else {
        let text = [&text[..first], UNPARSED, &text[first..]].concat();
        return Checked { text, has_pipe: false, depends_on_dialect: false };
    };
    let mut writer = Writer::new(text, &tree, setting);
    writer.whole();
    let prelude = writer.prelude();
    let body = writer.rendered(first..text.len(), 0);
    let has_pipe = writer.has(Habit::Pipes);
    let depends_on_dialect =
        has_pipe || writer.has(Habit::SetsErrexit) || writer.has(Habit::ExportsFunctions);
    Checked { text: [&text[..first], &prelude, &body].concat(), has_pipe, depends_on_dialect }
}

impl<'a> Writer<'a> {
    fn new(text: &'a str, tree: &'a Tree<'a>, setting: Setting<'a>) -> Self {
        let mut answers = Answers::default();
        answers.is_check = setting.purpose == Purpose::Check;
        let mut habits = BTreeSet::new();
        for command in tree.list.iter().flat_map(Statement::commands) {
            command.walk(&mut |command| {
                habits.extend(habits_of(command));
                if let Kind::Function { name, body } = &command.kind {
                    answers.define(name, body);
                }
            });
        }
        habits.extend(setting.shell.has_option('x', "xtrace").then_some(Habit::Traces));
        habits.extend(setting.shell.has_option('e', "errexit").then_some(Habit::SetsErrexit));
        habits.extend((text.contains("$_") || text.contains("${_}")).then_some(Habit::ReadsLastArgument));
        let lines = [0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        let parts = BTreeSet::new();
        let edits = Vec::new();
        let sites = Vec::new();
        Self {
            text,
            tree,
            setting,
            answers,
            habits,
            parts,
            edits,
            hoisted: BTreeSet::new(),
            loops: Loops::of(&tree.list),
            tries: BTreeSet::new(),
            has_try: false,
            loop_head: "",
            is_in_eval: false,
            lines,
            sites,
        }
    }

    pub fn has(&self, habit: Habit) -> bool {
        self.habits.contains(&habit)
    }

    /// Whether the text is one simple command. It needs no check and no line, and bash replaces itself by it.
    pub fn is_one_command(&self) -> bool {
        let [only] = &self.tree.list[..] else { return false };
        only.background.is_none() && only.only_command().is_some_and(|it| matches!(it.kind, Kind::Simple))
    }

    fn whole(&mut self) {
        let list = &self.tree.list;
        if self.is_one_command() {
            return self.list(list, Context { end: End::Final, ..Context::CHECKED });
        }
        let lines = self.check_lines();
        self.list(list, Context::CHECKED);
        self.end();
        self.end_lines(lines);
    }

    fn end(&mut self) {
        let list = &self.tree.list;
        let Some(last) = list.last().filter(|last| last.background.is_none()) else { return };
        if self.has(Habit::StartsJobs) {
            let call = self.call(Part::Jobs, "_muster_ended_jobs");
            self.insert(last.span.end, format!("; {call}"));
        }
        let is_unchecked = last.pipelines.len() > 1 || self.answers.of_list(list, Usage::default()) > 0;
        if is_unchecked && !self.parts.is_empty() {
            let site = self.site(&last.span);
            let call = self.call(Part::End, &format!("_muster_end {site}"));
            self.insert(last.span.end, format!("; {call}"));
        }
    }

    /// The number by which a check names this part of the text, from 1.
    pub fn site(&mut self, span: &Span) -> usize {
        let line = self.lines.partition_point(|start| *start <= span.start);
        self.sites.push(format!("{line} {}", excerpt(&self.text[span.clone()])));
        self.sites.len()
    }

    /// A call of the runtime that changes neither `$?` nor `$_`, is no failure for `set -e`, and is not traced.
    pub fn call(&mut self, part: Part, call: &str) -> String {
        self.parts.extend([Part::Checks, part]);
        let last = if self.has(Habit::ReadsLastArgument) { " \"${_-}\"" } else { "" };
        if self.has(Habit::Traces) {
            format!("{{ _muster_hidden=1 {call}{last} && :{last}; }} 9>&2 2>/dev/null")
        } else {
            format!("{call}{last} && :{last}")
        }
    }

    pub fn check(&mut self, span: &Span, answer: u8) -> String {
        let site = self.site(span);
        self.call(Part::Checks, &format!("_muster_check {site} {answer}"))
    }

    /// Texts at the same position keep the order of these calls.
    pub fn insert(&mut self, at: usize, text: impl Into<String>) {
        self.edits.push((at..at, text.into()));
    }

    /// A part of the text with the edits from the `first` on, which it removes.
    pub fn rendered(&mut self, span: Span, first: usize) -> String {
        let mut edits = self.edits.split_off(first);
        edits.sort_by_key(|(span, _)| (span.start, span.end));
        let mut rendered = String::new();
        let mut at = span.start;
        for (replaced, text) in edits {
            rendered.extend([&self.text[at..replaced.start], &text]);
            at = replaced.end;
        }
        rendered + &self.text[at..span.end]
    }

    fn prelude(&mut self) -> String {
        if self.parts.is_empty() {
            return String::new();
        }
        let is_bash = self.setting.dialect == Dialect::Bash;
        if is_bash && self.has(Habit::SetsErrexit) && !self.has(Habit::TrapsErrors) {
            self.parts.insert(Part::Errexit);
        }
        let own_scope = "$$.${RANDOM-}";
        let scope =
            if self.setting.purpose == Purpose::Nested { own_scope } else { self.setting.purpose.name() };
        let mut all = vec![format!("_muster_scope={scope}; ")];
        if self.setting.is_script {
            // A script can start itself, and handle that failure.
            all.push(format!(
                "[ -z \"${{_muster_runs-}}\" ] || _muster_scope={own_scope}; export _muster_runs=1; "
            ));
        }
        if self.has(Habit::KillsUnseen) || self.has(Habit::KillsJobs) {
            let sigkill = if self.has(Habit::SendsSigkill) { " 137" } else { "" };
            all.push(format!("_muster_signals='129 130 143{sigkill}'; "));
        }
        let sites = (1..).zip(&self.sites);
        all.extend(
            sites.map(|(number, site): (usize, _)| format!("_muster_site_{number}={}; ", quoted(site))),
        );
        let exports = is_bash && self.has(Habit::ExportsFunctions) && self.answers.has_functions();
        all.push(definitions(&self.parts, exports));
        if self.has(Habit::Traces) { format!("{{ {}}} 2>/dev/null; ", all.concat()) } else { all.concat() }
    }
}

fn habits_of(command: &Command<'_>) -> Vec<Habit> {
    let has = |word: &str| command.arguments().any(|it| it == word);
    let name = command.program();
    let is_starter = matches!(name, "xargs" | "command" | "builtin" | "sudo" | "env");
    let kills = matches!(name, "kill" | "pkill" | "killall" | "fuser") || (is_starter && has("kill"));
    let names_job = command.arguments().any(|word| word.starts_with('%') || word.contains("jobs"));
    let declares = matches!(name, "declare" | "typeset") && command.has_option("f");
    let exports_all = name == "set" && (command.has_option("a") || has("allexport"));
    let found = [
        (Habit::KillsJobs, kills && (names_job || name == "xargs")),
        (Habit::KillsUnseen, kills && (command.words[0].text != "kill" || has("0") || has("-$$"))),
        (
            Habit::SendsSigkill,
            kills && command.arguments().any(|word| word == "-9" || word.ends_with("KILL")),
        ),
        (Habit::Traces, name == "set" && (command.has_option("x") || has("xtrace"))),
        (Habit::SetsErrexit, name == "set" && (command.has_option("e") || has("errexit"))),
        (Habit::TrapsErrors, name == "trap" && has("ERR")),
        (Habit::ExportsFunctions, exports_all || (name == "export" && command.has_option("f"))),
        (Habit::PrintsFunctions, declares),
    ];
    found.into_iter().filter_map(|(habit, is_found)| is_found.then_some(habit)).collect()
}
