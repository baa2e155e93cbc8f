//! The shell functions that the inserted checks call. A text gets only those that it needs, on its first line, so
//! that the line numbers in the shell's own messages stay true.

use std::collections::BTreeSet;
use std::sync::LazyLock;

/// A file of functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Checks,
    Pipes,
    Drain,
    Retries,
    Switches,
    Numbers,
    Lines,
    Jobs,
    End,
    Errexit,
}

/// In the order of [`Part`].
const SOURCES: [&str; 10] = [
    include_str!("checks.sh"),
    include_str!("pipes.sh"),
    include_str!("drain.sh"),
    include_str!("retries.sh"),
    include_str!("switches.sh"),
    include_str!("numbers.sh"),
    include_str!("lines.sh"),
    include_str!("jobs.sh"),
    include_str!("end.sh"),
    include_str!("errexit.sh"),
];

static LINES: LazyLock<[String; 10]> = LazyLock::new(|| SOURCES.map(one_line));

/// The definitions of these parts. `exports`: whether the text's functions, and thus the checks, also run in other
/// instances of bash.
pub fn definitions(parts: &BTreeSet<Part>, exports: bool) -> String {
    let mut all: String = parts.iter().map(|part| LINES[*part as usize].as_str()).collect();
    if exports {
        let lines = parts.iter().flat_map(|part| SOURCES[*part as usize].lines());
        let names: Vec<&str> = lines.filter_map(|line| line.strip_suffix("() {")).collect();
        all.extend(["export -f ", &names.join(" "), "; "]);
    }
    all
}

fn one_line(source: &str) -> String {
    let lines = source.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let is_open =
        |line: &str| [" {", " then", "else", " do", " in", ";;"].iter().any(|end| line.ends_with(end));
    let is_pattern = |line: &str| line.ends_with(')') && !line.contains('(');
    lines.flat_map(|line| [line, if is_open(line) || is_pattern(line) { " " } else { "; " }]).collect()
}

/// A text as one word of the shell.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
