//! The command line that runs a text with its checks. Only the task sees its image and its PATH, so `/bin/sh` looks
//! for bash there.

use crate::checks::{Checked, Dialect, Setting, with_checks};
use crate::invocation::{Invocation, Shell, Source};
use crate::runtime::quoted;
use crate::syntax::parse;

/// The hidden verb of `muster` that runs a `sh -c TEXT` of a text, because that TEXT may have variables, a
/// `sh <<END` and a `sh FILE`. Its arguments are the name of a [`Purpose`] and the command.
pub const VERB: &str = "checked-shell";
/// A longer text is written to a file. The kernel accepts 128 KiB in one argument.
const INLINE_MAX: usize = 120 << 10;
/// The variable that replaces `BASH_SOURCE`.
const OWN_PATH: &str = "_muster_src";
const NO_PIPES: &str = "(set -o pipefail) 2>/dev/null || { echo 'muster: the text has a pipe, which this sh cannot \
    check, and bash is not in the PATH; install bash, or write `strict: false`' >&2; exit 126; }; ";

/// What a text is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Task,
    /// The `check` of a contract, in which a `grep` without a match is a verdict.
    Check,
    /// A part of another text, which names the failed line.
    Nested,
}

impl Purpose {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::Check => "check",
            Self::Nested => "nested",
        }
    }

    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        [Self::Task, Self::Check, Self::Nested].into_iter().find(|purpose| purpose.name() == name)
    }
}

/// How to run a text.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Start {
    pub argv: Vec<String>,
    /// The paths and texts of the scripts that must be written before.
    pub scripts: Vec<(String, String)>,
}

/// Where texts run.
#[derive(Debug, Clone, Copy)]
pub struct Starter<'a> {
    pub purpose: Purpose,
    /// The path of `muster` for the task. Without it, a `sh -c` in a text runs as it is.
    pub muster: Option<&'a str>,
    /// The path for a text that has a `#!` line or is long.
    pub script: &'a str,
}

/// How a shell gets its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Argument,
    /// It has a `#!` line, and runs as a file.
    Script,
    /// It comes from the user's file, whose path stays `$0`, or from the input. As an argument, it would
    /// match its own `pkill -f`.
    Copy,
}

impl Starter<'_> {
    /// `None` if the `#!` line of the text names another program.
    #[must_use]
    pub fn text(&self, text: &str) -> Option<Start> {
        let form = if text.starts_with("#!") { Form::Script } else { Form::Argument };
        Some(self.start(&Shell::of_text(text)?, text, &[], form))
    }

    /// `None` if the command is neither `sh -c TEXT` nor `sh FILE`. Only the task can read a file, so that command
    /// gets [`VERB`], which calls [`Self::in_task`].
    #[must_use]
    pub fn list(&self, words: &[&str]) -> Option<Start> {
        let Invocation { shell_at, text_at, source, shell } =
            Invocation::find(words).filter(|found| found.source != Source::Input)?;
        let wrappers = &words[..shell_at];
        let text = words[text_at];
        if source == Source::File {
            let own = [self.muster?, VERB, self.purpose.name()];
            return Some(Start::default().after(&[wrappers, &own, &words[shell_at..]].concat()));
        }
        // Such a shell only starts the command after its name.
        let command = words.get(text_at + 2..).filter(|_| text.starts_with("exec \"$@\""));
        Some(match command.and_then(|command| self.list(command)) {
            Some(inner) => inner.after(&words[..text_at + 2]),
            None => self.start(&shell, text, &words[text_at + 1..], Form::Argument).after(wrappers),
        })
    }

    /// As [`Self::list`], in the task. `read` returns the text of a file, or without a path that of the standard
    /// input. It returns `None` for a file that has to run as it is.
    #[must_use]
    pub fn in_task(
        &self,
        words: &[&str],
        read: impl FnOnce(Option<&str>) -> Option<String>,
    ) -> Option<Start> {
        let Invocation { shell_at, text_at, source, shell } = Invocation::find(words)?;
        if source == Source::Argument {
            return self.list(words);
        }
        if source == Source::Input {
            let arguments = [&words[shell_at..=shell_at], &words[text_at..]].concat();
            return Some(self.start(&shell, &read(None)?, &arguments, Form::Copy));
        }
        let mut text = read(Some(words[text_at]))?;
        // `$BASH_SOURCE` is empty without a file, and cannot be set. The other name has the same length.
        for at in parse(&text).map(|tree| tree.own_paths).unwrap_or_default() {
            text.replace_range(at..at + OWN_PATH.len(), OWN_PATH);
        }
        Some(self.start(&shell, &text, &words[text_at..], Form::Copy))
    }

    /// `arguments` begin with `$0`.
    fn start(&self, shell: &Shell<'_>, text: &str, arguments: &[&str], form: Form) -> Start {
        let purpose = self.purpose;
        let muster = self.muster;
        let is_script = form == Form::Script;
        let checked = |dialect| with_checks(text, Setting { dialect, shell, purpose, muster, is_script });
        let Checked { text: for_bash, has_pipe, depends_on_dialect } = checked(Dialect::Bash);
        let for_sh = (depends_on_dialect && shell.bash.is_none()).then(|| checked(Dialect::Sh).text);
        let mut texts: Vec<String> = [for_bash].into_iter().chain(for_sh).collect();
        let mut scripts = Vec::new();
        if form != Form::Argument || texts.iter().any(|text| text.len() > INLINE_MAX) {
            scripts =
                [self.script.to_owned(), format!("{}-sh", self.script)].into_iter().zip(texts).collect();
            texts = scripts
                .iter()
                .map(|(path, _)| if is_script { path.clone() } else { loader(path, shell) })
                .collect();
        }
        let options: Vec<String> = shell.own_options().chain((!is_script).then(|| "-c".to_owned())).collect();
        let mut argv = if let Some(bash) = shell.bash {
            [bash.to_owned()].into_iter().chain(options).collect()
        } else {
            let selection = selection(&options, texts.len(), has_pipe);
            vec!["/bin/sh".to_owned(), "-c".to_owned(), selection, "sh".to_owned()]
        };
        argv.extend(texts.into_iter().chain(arguments.iter().map(|word| (*word).to_owned())));
        Start { argv, scripts }
    }
}

/// The text that runs the one in this file. With `.`, a script would think that another one has sourced it.
fn loader(path: &str, shell: &Shell<'_>) -> String {
    let (pause, resume) =
        if shell.has_option('x', "xtrace") { ("{ set +x; } 2>/dev/null; ", "set -x; ") } else { ("", "") };
    let path = quoted(path);
    format!(
        "{pause}{OWN_PATH}=$0; if [ -n \"${{BASH_VERSION-}}\" ]; then _muster_text=$(<{path}); \
         else _muster_text=$(cat {path}); fi || exit 126; eval \"{resume}$_muster_text\""
    )
}

impl Start {
    /// Puts these words before the command.
    #[must_use]
    pub fn after(mut self, words: &[&str]) -> Self {
        self.argv.splice(..0, words.iter().map(|word| (*word).to_owned()));
        self
    }
}

/// The text that starts bash with the first of `count` arguments, or else sh with the last one.
fn selection(options: &[String], count: usize, has_pipe: bool) -> String {
    let options = options.iter().map(|option| quoted(option)).collect::<Vec<_>>().join(" ");
    let refusal = if has_pipe { NO_PIPES } else { "" };
    format!(
        "if command -v bash >/dev/null; then _muster_text=$1; shift {count}; \
         exec bash {options} \"$_muster_text\" \"$@\"; fi; {refusal}shift {}; exec /bin/sh {options} \"$@\"",
        count - 1
    )
}
