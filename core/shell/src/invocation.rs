//! Recognises sh and bash in a command and in a `#!` line.

/// Programs that start their arguments on the same machine, with the same files.
const WRAPPERS: [&str; 9] =
    ["env", "exec", "nice", "nohup", "setsid", "stdbuf", "time", "timeout", "command"];
/// The options that select a [`Source`].
const SOURCES: [char; 2] = ['c', 's'];

/// A shell with its options.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Shell<'a> {
    /// `None` if any shell will do.
    pub bash: Option<&'a str>,
    /// Without `-c` and `-s`.
    pub options: Vec<&'a str>,
}

/// Where a shell reads its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// `sh -c TEXT`
    Argument,
    /// `sh FILE`
    File,
    /// `sh` and `sh -s ARGUMENTS`
    Input,
}

/// A command that starts a shell.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Invocation<'a> {
    /// The positions of the shell and of the first word after its options.
    pub shell_at: usize,
    pub text_at: usize,
    pub source: Source,
    pub shell: Shell<'a>,
}

/// Whether the checked shell can replace this program.
#[must_use]
pub fn is_plain_shell(program: &str) -> bool {
    let name = program.strip_prefix("/usr/bin/").or_else(|| program.strip_prefix("/bin/"));
    matches!(name.unwrap_or(program), "sh" | "bash")
}

/// Whether a text is for sh or bash: it has no `#!` line, or one for them.
#[must_use]
pub fn is_shell_text(text: &str) -> bool {
    Shell::of_text(text).is_some()
}

impl<'a> Shell<'a> {
    pub fn of_text(text: &'a str) -> Option<Self> {
        let Some(rest) = text.strip_prefix("#!") else { return Some(Self::default()) };
        let words = rest.lines().next()?.split_whitespace();
        let words: Vec<&str> = words.skip_while(|word| word.ends_with("/env") || *word == "-S").collect();
        let (shell, count, source) = Self::of_words(&words)?;
        (count == words.len() && source == Source::File).then_some(shell)
    }

    /// Also returns the number of its words, and the source that its options select. `None` for another program,
    /// and for an option that changes how the text is read.
    fn of_words(words: &[&'a str]) -> Option<(Self, usize, Source)> {
        let program = *words.first().filter(|program| is_plain_shell(program))?;
        let mut shell = Self { bash: program.ends_with("bash").then_some(program), options: Vec::new() };
        let mut count = 1;
        let mut source = Source::File;
        while let Some(&word) = words.get(count).filter(|word| word.starts_with('-')) {
            count += 1;
            if matches!(word, "-" | "--") {
                break;
            }
            let is_long = matches!(word, "--login" | "--norc" | "--noprofile");
            if !is_long && !word[1..].chars().all(|letter| "aceflsuvxCEoO".contains(letter)) {
                return None;
            }
            if !is_long && word.contains('c') {
                source = Source::Argument;
            } else if !is_long && word.contains('s') && source == Source::File {
                source = Source::Input;
            }
            if is_long || !word[1..].chars().all(|letter| SOURCES.contains(&letter)) {
                shell.options.push(word);
            }
            if !is_long && word.ends_with(['o', 'O']) {
                shell.options.push(words.get(count)?);
                count += 1;
            }
        }
        Some((shell, count, source))
    }

    /// Whether it starts with this option, such as `-e` or `-o errexit`.
    pub fn has_option(&self, letter: char, name: &str) -> bool {
        self.options.iter().any(|word| *word == name || (is_letters(word) && word.contains(letter)))
    }

    /// Its options, without the `c` or `s` of a word such as `-ec`.
    pub fn own_options(&self) -> impl Iterator<Item = String> {
        self.options
            .iter()
            .map(|word| if is_letters(word) { word.replace(SOURCES, "") } else { (*word).to_owned() })
    }
}

fn is_letters(word: &str) -> bool {
    word.starts_with('-') && !word.starts_with("--")
}

/// The position of the program that these words start, behind its wrappers.
pub(crate) fn program_at(words: &[&str]) -> Option<usize> {
    let is_wrapper = |word: &str| WRAPPERS.contains(&word.trim_start_matches("/usr/bin/"));
    // An option, a variable, a duration or a signal.
    let is_setting =
        |word: &str| word.contains('=') || !word.starts_with(|c: char| c.is_lowercase() || "./".contains(c));
    let is_wrapped = is_wrapper(words.first()?);
    words.iter().position(|word| !(is_wrapped && (is_wrapper(word) || is_setting(word))))
}

impl<'a> Invocation<'a> {
    pub fn find(words: &[&'a str]) -> Option<Self> {
        let shell_at = program_at(words)?;
        let (shell, count, source) = Shell::of_words(&words[shell_at..])?;
        let text_at = shell_at + count;
        let source = match source {
            Source::Argument if text_at == words.len() => return None,
            Source::File if text_at == words.len() => Source::Input,
            _ => source,
        };
        Some(Self { shell_at, text_at, source, shell })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_shell_is_found_behind_options_and_local_wrappers() {
        for (command, expected) in [
            ("sh -c TEXT name", Some(2)),
            ("/bin/bash -lc TEXT", Some(2)),
            ("bash -eo pipefail -O inherit_errexit -c TEXT", Some(6)),
            ("env A=1 timeout -s KILL 5 sh -c TEXT", Some(8)),
            ("timeout 5 ssh host sh -c TEXT", None),
            ("bash train.sh -c config", Some(1)),
            ("bash -ic TEXT", None),
            ("zsh -c TEXT", None),
            ("sh -c", None),
        ] {
            let words: Vec<&str> = command.split(' ').collect();
            assert_eq!(Invocation::find(&words).map(|it| it.text_at), expected, "{command}");
        }
    }

    #[test]
    fn first_line_selects_the_checked_shell_only_for_sh_and_bash() {
        for text in ["a", "#!/bin/sh\na", "#! /bin/bash -eu\na", "#!/usr/bin/env bash\na"] {
            assert!(is_shell_text(text), "{text}");
        }
        for text in ["#!/usr/bin/env python3\na", "#!/bin/zsh\na", "#!/bin/sh -n\na", "#!"] {
            assert!(!is_shell_text(text), "{text}");
        }
    }
}
