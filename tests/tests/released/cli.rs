//! The command line: every released verb, option, value and alias is still accepted.
//!
//! Each row of `cli.txt` is a command line that the released version accepts. With `--help` at its
//! end the program reads all of it and changes nothing. So hidden aliases count, and a value of
//! another kind is noticed.

use crate::change::{BreakingChange, assert_none};
use crate::program::Program;
use crate::release::Release;
use muster_tests::Ran;
use std::collections::BTreeSet;

const LINE_HINT: &str = "accept it again; a renamed verb or option keeps its old name as an alias";
const USAGE_HINT: &str = "make it optional: released command lines do not have it";

/// The requirements of a usage line.
#[derive(Debug, Default, PartialEq, Eq)]
struct Usage {
    /// Words of the verb, without `muster`.
    verb: usize,
    /// Required options; one of the names in each is enough.
    options: Vec<Vec<String>>,
    /// Required arguments.
    required: usize,
    /// All arguments.
    arguments: usize,
}

impl Usage {
    /// Reads the line with `Usage:`, such as `muster budget set [OPTIONS] <--usd <N>|--remove> <SCOPE>`.
    fn read(help: &str) -> Option<Self> {
        let line = help.lines().find_map(|line| line.trim_start().strip_prefix("Usage:"))?;
        // The list of options has `--failed` alone in a line if it takes no value.
        let is_flag = |word: &str| help.lines().any(|line| line.trim() == word);
        let mut usage = Self::default();
        let mut is_value = false;
        for word in words(line).into_iter().skip(1) {
            let names: Vec<String> = word
                .split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
                .filter(|part| part.len() > 2 && part.starts_with("--"))
                .map(str::to_owned)
                .collect();
            let value =
                std::mem::replace(&mut is_value, word.starts_with("--") && word != "--" && !is_flag(&word));
            match word.chars().next() {
                _ if word == "[OPTIONS]" || word == "--" => {}
                Some('<') if value => {}
                Some('-' | '<') if !names.is_empty() => usage.options.push(names),
                Some('<') => {
                    usage.required += 1;
                    usage.arguments += 1;
                }
                Some('[') if names.is_empty() => usage.arguments += 1,
                Some('[') => {}
                _ => usage.verb += 1,
            }
        }
        Some(usage)
    }

    /// The first requirement of this usage that a released command line does not meet.
    fn missing(&self, line: &[&str]) -> Option<String> {
        let has = |name: &String| line.iter().any(|word| word.split('=').next() == Some(name.as_str()));
        if let Some(names) = self.options.iter().find(|names| !names.iter().any(has)) {
            return Some(format!("now requires {}", names.join(" or ")));
        }
        let given = line.iter().filter(|word| !word.starts_with('-')).count().saturating_sub(self.verb);
        if given < self.required {
            Some("now requires another argument".to_owned())
        } else {
            (given > self.arguments).then(|| "takes fewer arguments now".to_owned())
        }
    }
}

/// The words of a usage line. Text in brackets is one word.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut depth) = (vec![String::new()], 0_usize);
    for c in line.trim().chars() {
        match c {
            '<' | '[' => depth += 1,
            '>' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if c == ' ' && depth == 0 {
            words.push(String::new());
        } else if let Some(word) = words.last_mut() {
            word.push(c);
        }
    }
    words
}

/// The arguments that make the program read a released command line and print its help. The verb
/// `help` prints it without an option.
fn with_help(line: &str) -> Vec<String> {
    // What follows `--` belongs to another program.
    let own = line.split_whitespace().skip(1).take_while(|word| *word != "--");
    let is_help = line.ends_with(" help");
    own.chain((!is_help).then_some("--help")).map(str::to_owned).collect()
}

/// The reason why the program no longer accepts a released command line. `ran` is its answer to
/// [`with_help`]. `kind` is `verb` for a command line with all required arguments.
fn judge(kind: &str, line: &str, ran: &Ran) -> Option<BreakingChange> {
    if ran.code != Some(0) {
        let error = ran.stderr.lines().next().unwrap_or_default();
        return Some(BreakingChange::new(line, format!("not accepted: {error}"), LINE_HINT));
    }
    let usage = Usage::read(&ran.stdout).filter(|_| kind == "verb")?;
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    usage.missing(&words).map(|change| BreakingChange::new(line, change, USAGE_HINT))
}

#[test]
fn command_lines_of_released_versions_are_still_accepted() {
    let program = Program::new();
    let mut tried = BTreeSet::new();
    for release in Release::all() {
        let mut rows = release.rows::<2>("cli.txt");
        rows.retain(|row| tried.insert(row.clone()));
        let changes =
            rows.iter().filter_map(|[kind, line]| judge(kind, line, &program.run(&with_help(line), &[])));
        assert_none(&release.commit, &changes.collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(kind: &str, line: &str, usage: &str) -> Option<String> {
        let stdout = format!("What it does\n\nUsage: {usage}\n\nOptions:\n");
        judge(kind, line, &Ran { code: Some(0), stdout, stderr: String::new() }).map(|change| change.change)
    }

    #[test]
    fn usage_line_tells_what_is_required() {
        let usage = |line: &str| Usage::read(&format!("Usage: {line}")).expect("a usage line");
        let options = vec![vec!["--usd".to_owned(), "--remove".to_owned()], vec!["--to".to_owned()]];
        assert_eq!(
            usage("muster budget set [OPTIONS] <--usd <N>|--remove> --to <WHO> <SCOPE> [MORE]..."),
            Usage { verb: 2, options, required: 1, arguments: 2 }
        );
        assert_eq!(
            usage("muster rerun [OPTIONS] --failed <ID>...\n\nOptions:\n      --failed\n          Text"),
            Usage { verb: 1, options: vec![vec!["--failed".to_owned()]], required: 1, arguments: 1 }
        );
        assert_eq!(
            usage("muster run [OPTIONS] -- <CMD>..."),
            Usage { verb: 1, options: Vec::new(), required: 1, arguments: 1 }
        );
    }

    #[test]
    fn command_line_with_additions_is_compatible() {
        assert_eq!(judged("verb", "muster show 7", "muster show [OPTIONS] <ID> [TASK]"), None);
        assert_eq!(judged("verb", "muster run -- true", "muster run [OPTIONS] -- <CMD>..."), None);
        assert_eq!(
            judged("verb", "muster budget set a --usd=1", "muster budget set <--usd <N>|--gone> <SCOPE>"),
            None
        );
        assert_eq!(judged("option", "muster wait --timeout=1m", "muster wait [OPTIONS] <ID>..."), None);
    }

    #[test]
    fn command_line_that_now_requires_more_is_reported() {
        let judged = |line: &str, usage: &str| judged("verb", line, usage).unwrap_or_default();
        assert_eq!(judged("muster show 7", "muster show --task <NAME> <ID>"), "now requires --task");
        assert_eq!(judged("muster show 7", "muster show <ID> <TASK>"), "now requires another argument");
        assert_eq!(judged("muster gpus", "muster gpus [OPTIONS] <COMMAND>"), "now requires another argument");
        assert_eq!(judged("muster run -- true", "muster run [OPTIONS]"), "takes fewer arguments now");
    }

    #[test]
    fn option_that_is_missing_is_reported_with_its_command_line() {
        let stderr = "error: unexpected argument '--since' found\n\nUsage: muster ps\n".to_owned();
        let ran = Ran { code: Some(2), stdout: String::new(), stderr };
        assert_eq!(with_help("muster run --env=A -- true"), ["run", "--env=A", "--help"]);
        assert_eq!(
            judge("option", "muster ps --since=1h", &ran),
            Some(BreakingChange::new(
                "muster ps --since=1h",
                "not accepted: error: unexpected argument '--since' found",
                LINE_HINT
            ))
        );
    }
}
