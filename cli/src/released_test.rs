//! The command line: every verb, option and value of the last release is still accepted.
//!
//! Each row of `tests/released/COMMIT/interface/cli.txt` is a command line that the released version
//! accepts. With `--help` at its end the parser reads all of it and requires nothing. So a value of
//! another kind is noticed. `tests/tests/released/cli.rs` checks that each verb
//! reaches this parser in the real program.

use crate::{args, usage_errors};
use clap::Command;
use clap::error::ErrorKind;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

const LINE_HINT: &str = "accept it again: programs that follow the manual of the last release use it";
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

/// The words that make the program read a released command line and print its help. The verb
/// `help` prints it without an option.
fn with_help(line: &str) -> Vec<OsString> {
    // What follows `--` belongs to another program.
    let own = line.split_whitespace().take_while(|word| *word != "--");
    let is_help = line.ends_with(" help");
    own.chain((!is_help).then_some("--help")).map(OsString::from).collect()
}

/// The help that the program prints for a released command line, or the first line of its error.
fn help_of(program: &mut Command, line: &str) -> Result<String, String> {
    let raw = with_help(line);
    let separated = usage_errors::separated(&raw, args::command);
    let mut parsed = program.try_get_matches_from_mut(separated.iter());
    // A research verb of `muster bench` passes its arguments on to another parser.
    if parsed.as_ref().is_ok_and(|matches| matches.subcommand_name() == Some("bench")) {
        let words = std::iter::once(OsString::from("muster bench")).chain(raw.iter().skip(2).cloned());
        parsed = muster_bench_research::definition().try_get_matches_from(words);
    }
    let Err(answer) = parsed else { return Err("`--help` is read as a value".to_owned()) };
    let text = answer.to_string();
    match answer.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(text),
        _ => Err(text.lines().next().unwrap_or_default().to_owned()),
    }
}

/// What the usage in `help` requires beyond a released command line. `kind` is `verb` for a command
/// line with all required arguments.
fn unmet(kind: &str, line: &str, help: &str) -> Option<String> {
    let usage = Usage::read(help).filter(|_| kind == "verb")?;
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    usage.missing(&words)
}

/// Why the program no longer accepts a released command line, with the next step.
fn breaking_change(program: &mut Command, kind: &str, line: &str) -> Option<String> {
    match help_of(program, line) {
        Ok(help) => unmet(kind, line, &help).map(|change| format!("{line}: {change}\n  hint: {USAGE_HINT}")),
        Err(error) => Some(format!("{line}: not accepted: {error}\n  hint: {LINE_HINT}")),
    }
}

/// The definition of the command line, with a help that does not depend on the terminal.
fn definition() -> Command {
    args::command().term_width(100)
}

/// The kind and the command line of each released row, with the commits that have it.
fn released_rows() -> BTreeMap<(String, String), Vec<String>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
    let entries = std::fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().path());
    let mut rows: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for folder in entries.filter(|path| path.join("interface").is_dir()) {
        let commit = folder.file_name().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(folder.join("interface/cli.txt"))
            .unwrap_or_else(|error| panic!("cannot read cli.txt of {commit}: {error}"));
        let lines: Vec<&str> = text.lines().filter(|row| !row.is_empty() && !row.starts_with('#')).collect();
        assert!(!lines.is_empty(), "cli.txt of {commit} is empty");
        for row in lines {
            let (kind, line) = row.split_once("  ").unwrap_or_else(|| panic!("not 2 columns: {row}"));
            rows.entry((kind.to_owned(), line.trim().to_owned())).or_default().push(commit.clone());
        }
    }
    assert!(!rows.is_empty(), "no released commit in {}", root.display());
    rows
}

#[test]
fn command_lines_of_released_versions_are_still_accepted() {
    // One definition serves all lines, because building it takes longer than parsing.
    let mut program = definition();
    let mut changes = Vec::new();
    for ((kind, line), commits) in released_rows() {
        if let Some(change) = breaking_change(&mut program, &kind, &line) {
            changes.push(format!("{change}\n  released in {}", commits.join(", ")));
        }
    }
    assert!(changes.is_empty(), "{} breaking changes:\n{}", changes.len(), changes.join("\n"));
}

fn judged(kind: &str, line: &str, usage: &str) -> Option<String> {
    unmet(kind, line, &format!("What it does\n\nUsage: {usage}\n\nOptions:\n"))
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
fn command_line_that_the_parser_refuses_is_reported() {
    assert_eq!(with_help("muster run --env=A -- true"), ["muster", "run", "--env=A", "--help"]);
    let mut program = definition();
    for (kind, line, change) in [
        ("option", "muster ps --absent=1h", "not accepted: error: unexpected argument '--absent' found"),
        ("option", "muster ps --output=absent", "not accepted: error: invalid value 'absent'"),
        (
            "option",
            "muster bench decide --absent",
            "not accepted: error: unexpected argument '--absent' found",
        ),
        ("verb", "muster absent", "not accepted: error: unrecognized subcommand 'absent'"),
        ("verb", "muster explain", "now requires another argument"),
    ] {
        let found = breaking_change(&mut program, kind, line).unwrap_or_default();
        assert!(found.starts_with(&format!("{line}: {change}")), "{line}: {found}");
    }
}
