//! The command line of an attempt. This is the one place that gives the texts of a strict task the checked shell,
//! whichever way its job was submitted.

use super::resume_command::ChosenCommand;
use crate::shim::client::launch::{argv, is_single_command};
use crate::shim::client::{AttemptDirs, Run};
use muster_host::checked_shell::prepare;
use muster_isolation::guest::HOST_VERB;
use muster_portable::score;
use muster_shell::{Purpose, Start, Starter, is_plain_shell};
use std::io;
use std::path::Path;

impl ChosenCommand<'_> {
    /// `muster` is this program as the task finds it.
    ///
    /// # Errors
    /// A script cannot be written.
    pub fn argv(
        &self,
        is_strict: bool,
        dirs: &AttemptDirs,
        muster: Option<&Path>,
    ) -> io::Result<Vec<String>> {
        if is_strict && !self.script.is_some_and(is_same_in_sh) {
            let script = dirs.root.join("script").display().to_string();
            let starter =
                Starter { purpose: Purpose::Task, muster: muster.and_then(Path::to_str), script: &script };
            let start = match self.script {
                Some(text) => of_text(starter, text),
                None => of_list(starter, &self.words.iter().map(String::as_str).collect::<Vec<_>>()),
            };
            if let Some(start) = start {
                return prepare(start);
            }
        }
        let run = match self.script {
            Some(script) if script.starts_with("#!") => Run::Script(script),
            Some(text) => Run::Shell(text),
            None => Run::Exec(&self.words),
        };
        argv(run, dirs)
    }
}

fn of_text(starter: Starter<'_>, text: &str) -> Option<Start> {
    if is_single_command(text) { starter.text(&format!("exec {}", text.trim())) } else { starter.text(text) }
}

fn of_list(starter: Starter<'_>, words: &[&str]) -> Option<Start> {
    match words {
        ["muster", HOST_VERB, command @ ..] => Some(starter.list(command)?.after(&words[..2])),
        // A scoring job starts the server of a service.
        ["muster", score::VERB, _, _, _, "shell", text] => {
            Some(of_text(starter, text)?.after(&["exec"]).after(&words[..5]))
        }
        ["muster", score::VERB, _, _, _, "exec", command @ ..] => {
            Some(starter.list(command)?.after(&words[..6]))
        }
        _ => starter.list(words),
    }
}

/// Whether a text is one command that needs neither checks nor bash, which takes a millisecond longer to start.
fn is_same_in_sh(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || " _-./=:,+@%\"'".contains(c);
    let text = text.trim();
    let is_builtin = match text.split(' ').next() {
        Some("true" | "false" | ":" | "exit") => true,
        Some("echo") => !text.contains(" -"),
        _ => false,
    };
    (is_builtin || is_single_command(text))
        && text.split("$MUSTER_").all(|part| part.chars().all(is_plain))
        && !text.contains("sh -")
        && !text.split(' ').any(is_plain_shell)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(script: Option<&str>, words: &[&str], is_strict: bool) -> String {
        let command = ChosenCommand { script, words: words.iter().map(|word| (*word).to_owned()).collect() };
        command.argv(is_strict, &AttemptDirs::default(), Some(Path::new("/m"))).unwrap().join(" ")
    }

    #[test]
    fn checked_shell_is_only_for_the_texts_of_a_strict_task() {
        let score = ["muster", score::VERB, "shard", "{}", "{}", "shell", "a | b"];
        for (script, words) in [
            (Some("a | b"), &[][..]),
            (None, &["bash", "-c", "a | b"]),
            (None, &["muster", HOST_VERB, "sh", "-c", "a | b"]),
            (None, &score),
        ] {
            assert!(line(script, words, true).contains("a | b; _muster_pipe"), "{words:?}");
            assert!(line(script, words, false).ends_with(" a | b"), "{words:?}");
        }
        assert!(line(Some("sh -c 'a $B'"), &[], true).ends_with("exec '/m' checked-shell task sh -c 'a $B'"));
        assert_eq!(line(None, &["bash", "train.sh"], true), "/m checked-shell task bash train.sh");
        assert!(line(Some("bash train.sh"), &[], true).ends_with("exec bash train.sh"));
    }

    #[test]
    fn single_command_starts_without_bash_unless_it_may_need_it() {
        assert_eq!(line(Some("train $MUSTER_INDEX"), &[], true), "/bin/sh -c exec train $MUSTER_INDEX");
        assert_eq!(line(Some("true"), &[], true), "/bin/sh -c true");
        for text in ["train $RANDOM", "train {1..3}", "echo -e a"] {
            assert!(line(Some(text), &[], true).contains("exec bash"), "{text}");
        }
    }
}
