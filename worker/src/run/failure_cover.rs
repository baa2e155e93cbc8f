//! Whether the exit code of a task is that of its program. A shell goes on after a failed command, and can end with 0
//! although the program has died in a save.

use super::resume_command::ChosenCommand;
use muster_format::Stored;
use muster_model::workers::instruction::LaunchOrder;
use muster_shell::{command_words, is_plain_shell, is_shell_text};

/// What can hide a failure of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum FailureCover {
    None,
    /// The commands of the job, with `strict: false`.
    LenientCommands,
    /// A shell script that the job starts. The checked shell does not reach into it.
    OwnScript,
}

impl FailureCover {
    pub(super) fn of(order: &LaunchOrder) -> Self {
        let command = ChosenCommand::of(order, true);
        match command.script {
            Some(text) => Self::of_text(text, order.process.is_strict),
            None => {
                let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
                Self::of_whole_command(&words, order.process.is_strict)
            }
        }
    }

    fn of_text(text: &str, is_strict: bool) -> Self {
        if !is_shell_text(text) {
            return Self::None;
        }
        let commands = command_words(text);
        if !is_strict && commands.len() > 1 {
            return Self::LenientCommands;
        }
        if let [words] = &commands[..] {
            return Self::of_whole_command(words, is_strict);
        }
        let mut covers = commands.iter().map(|words| Self::of_words(words, is_strict));
        covers.find(|cover| *cover != Self::None).unwrap_or(Self::None)
    }

    /// The checked shell reads a script whose shell is the whole command.
    fn of_whole_command(words: &[&str], is_strict: bool) -> Self {
        match words {
            [shell, file, ..] if is_strict && is_plain_shell(shell) && *file != "-c" => Self::None,
            _ => Self::of_words(words, is_strict),
        }
    }

    fn of_words(words: &[&str], is_strict: bool) -> Self {
        match words {
            [shell, "-c", text, ..] if is_plain_shell(shell) => Self::of_text(text, is_strict),
            [program, ..] if is_plain_shell(program) || program.rsplit('.').next() == Some("sh") => {
                Self::OwnScript
            }
            _ => Self::None,
        }
    }

    /// How to prevent that. `None` if the exit code can be trusted.
    pub(super) fn advice(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::LenientCommands => Some("remove `strict: false`, or set `checkpoint.done`"),
            Self::OwnScript => Some("begin the script with `set -e`, or set `checkpoint.done`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_can_be_hidden_only_by_a_shell_that_goes_on() {
        for (text, is_strict, expected) in [
            ("python train.py --epochs 3", false, FailureCover::None),
            ("python train.py\necho done", true, FailureCover::None),
            ("python train.py\necho done", false, FailureCover::LenientCommands),
            ("#!/usr/bin/env python3\ntrain()", false, FailureCover::None),
            ("sh -c 'train; echo done'", true, FailureCover::None),
            ("bash train.sh", true, FailureCover::None),
            ("bash train.sh", false, FailureCover::OwnScript),
            ("cd src; bash train.sh", true, FailureCover::OwnScript),
            ("cd src && ./train.sh", true, FailureCover::OwnScript),
        ] {
            assert_eq!(FailureCover::of_text(text, is_strict), expected, "{text}");
        }
    }
}
