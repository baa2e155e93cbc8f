//! Whether the exit code of a task is that of its program. A shell goes on after a failed command, and can end with 0
//! although the program has died in a save.

use super::resume_command::ChosenCommand;
use crate::shim::client::launch::is_single_command;
use muster_format::Stored;
use muster_model::jobs::strict::{is_plain_shell, takes_strict_shell};
use muster_model::workers::instruction::LaunchOrder;

/// What can hide a failure of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum FailureCover {
    None,
    /// The commands of the job, which `strict` would end at the first failure.
    LenientCommands,
    /// A shell script that the job starts. `strict` does not reach into it.
    OwnScript,
}

impl FailureCover {
    pub(super) fn of(order: &LaunchOrder) -> Self {
        let command = ChosenCommand::of(order, true);
        match command.script {
            Some(text) => Self::of_text(text, order.process.is_strict),
            None => Self::of_words(command.words.iter().map(String::as_str)),
        }
    }

    fn of_text(text: &str, is_strict: bool) -> Self {
        if is_single_command(text) {
            Self::of_words(text.split_whitespace())
        } else if !is_strict && takes_strict_shell(text) {
            Self::LenientCommands
        } else if text.starts_with("#!") {
            Self::None
        } else {
            let mut covers =
                text.split(['\n', ';', '&', '|']).map(|command| Self::of_words(command.split_whitespace()));
            covers.find(|cover| *cover != Self::None).unwrap_or(Self::None)
        }
    }

    fn of_words<'a>(mut words: impl Iterator<Item = &'a str>) -> Self {
        let is_script = |program: &str| is_plain_shell(program) || program.rsplit('.').next() == Some("sh");
        if words.next().is_some_and(is_script) { Self::OwnScript } else { Self::None }
    }

    /// How to prevent that. `None` if the exit code can be trusted.
    pub(super) fn advice(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::LenientCommands => Some("set `strict: true` or `checkpoint.done`"),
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
            ("bash train.sh", true, FailureCover::OwnScript),
            ("cd src && ./train.sh", true, FailureCover::OwnScript),
        ] {
            assert_eq!(FailureCover::of_text(text, is_strict), expected, "{text}");
        }
    }
}
