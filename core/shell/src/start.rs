//! The command line that runs a text with its checks. Only the task sees its image and its PATH, so `/bin/sh` looks
//! for bash there.

use crate::checks::{Checked, Dialect, Setting, with_checks};
use crate::invocation::{Invocation, Shell};
use crate::runtime::quoted;

/// The hidden verb of `muster` that runs a `sh -c TEXT` of a text, because that TEXT may have variables. Its
/// arguments are the name of a [`Purpose`] and the command.
pub const VERB: &str = "checked-shell";
/// A longer text is written to a file. The kernel accepts 128 KiB in one argument.
const INLINE_MAX: usize = 120 << 10;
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

impl Starter<'_> {
    /// `None` if the `#!` line of the text names another program.
    #[must_use]
    pub fn text(&self, text: &str) -> Option<Start> {
        Some(self.start(&Shell::of_text(text)?, text, &[], text.starts_with("#!")))
    }

    /// `None` if the command is no `sh -c TEXT`.
    #[must_use]
    pub fn list(&self, words: &[&str]) -> Option<Start> {
        let Invocation { shell_at, text_at, shell } = Invocation::find(words)?;
        let text = words[text_at];
        // Such a shell only starts the command after its name.
        let command = words.get(text_at + 2..).filter(|_| text.starts_with("exec \"$@\""));
        Some(match command.and_then(|command| self.list(command)) {
            Some(inner) => inner.after(&words[..text_at + 2]),
            None => self.start(&shell, text, &words[text_at + 1..], false).after(&words[..shell_at]),
        })
    }

    /// `arguments` begin with `$0`.
    fn start(&self, shell: &Shell<'_>, text: &str, arguments: &[&str], is_script: bool) -> Start {
        let checked = |dialect| {
            with_checks(
                text,
                Setting { dialect, shell, purpose: self.purpose, muster: self.muster, is_script },
            )
        };
        let Checked { text: for_bash, has_pipe, depends_on_dialect } = checked(Dialect::Bash);
        let for_sh = (depends_on_dialect && shell.bash.is_none()).then(|| checked(Dialect::Sh).text);
        let mut texts: Vec<String> = [for_bash].into_iter().chain(for_sh).collect();
        let mut options: Vec<String> = shell.own_options().collect();
        let (mut scripts, mut arguments) = (Vec::new(), arguments);
        if is_script || texts.iter().any(|text| text.len() > INLINE_MAX) {
            scripts =
                [self.script.to_owned(), format!("{}-sh", self.script)].into_iter().zip(texts).collect();
            texts = scripts.iter().map(|(path, _)| path.clone()).collect();
            arguments = arguments.get(1..).unwrap_or_default();
        } else {
            options.push("-c".to_owned());
        }
        let mut argv = match shell.bash {
            Some(bash) => [bash.to_owned()].into_iter().chain(options).collect(),
            None => {
                let selection = selection(&options, texts.len(), has_pipe);
                vec!["/bin/sh".to_owned(), "-c".to_owned(), selection, "sh".to_owned()]
            }
        };
        argv.extend(texts.into_iter().chain(arguments.iter().map(|word| (*word).to_owned())));
        Start { argv, scripts }
    }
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
