//! Recognises the commands that ask a question, also under another name or behind another program.

use crate::invocation::program_at;
use crate::syntax::{Command, Kind, Pipeline, Word};

/// Their codes above 1 come from a missing file or an empty variable, which a terminal also takes as "no".
pub const TESTS: [&str; 6] = ["[", "test", "grep", "diff", "cmp", "pgrep"];
/// The `command -v` of dash answers with 127.
const LOOKUPS: [&str; 3] = ["which", "type", "hash"];
/// Programs with the exit codes of `grep`.
const SEARCHES: [&str; 12] = [
    "grep", "egrep", "fgrep", "rgrep", "zgrep", "zegrep", "zfgrep", "bzgrep", "xzgrep", "lzgrep", "zstdgrep",
    "rg",
];
/// The options of `xargs` whose value is the next word.
const XARGS_VALUES: [&str; 8] = ["-a", "-d", "-E", "-I", "-L", "-n", "-P", "-s"];

/// The program whose exit codes the command has: `grep` for `zgrep`, `git grep` and `timeout 9 grep`.
pub fn acts_as<'a>(command: &Command<'a>) -> &'a str {
    let words: Vec<&str> = command.words.iter().map(Word::unquoted).collect();
    if !matches!(command.kind, Kind::Simple) || is_lookup(command) {
        return command.program();
    }
    let words = &words[program_at(&words).unwrap_or(0)..];
    match (words.first().map_or("", |word| name_in(word)), words.get(1)) {
        ("git", Some(&"grep")) => "grep",
        ("find", _) if words.contains(&"+") && words.windows(2).any(executes_search) => "grep",
        (name, _) if SEARCHES.contains(&name) => "grep",
        ("diff" | "zdiff" | "bzdiff" | "xzdiff", _) => "diff",
        ("cmp" | "zcmp" | "bzcmp" | "xzcmp", _) => "cmp",
        _ => command.program(),
    }
}

fn name_in(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn executes_search(pair: &[&str]) -> bool {
    matches!(pair, ["-exec" | "-execdir", program] if SEARCHES.contains(&name_in(program)))
}

/// The word `grep` of `xargs grep`.
pub fn search_of_xargs<'t, 'a>(command: &'t Command<'a>) -> Option<&'t Word<'a>> {
    let mut pairs = command.words.windows(2).filter(|_| command.program() == "xargs");
    let pair = pairs.find(|pair| !pair[1].text.starts_with('-') && !XARGS_VALUES.contains(&pair[0].text))?;
    Some(&pair[1]).filter(|word| SEARCHES.contains(&name_in(word.unquoted())))
}

pub fn is_lookup(command: &Command<'_>) -> bool {
    let name = command.program();
    LOOKUPS.contains(&name) || (name == "command" && command.arguments().next().is_some_and(|it| it == "-v"))
}

/// Whether the command only asks a question where the text uses its exit code.
pub fn is_question(command: &Command<'_>) -> bool {
    matches!(command.kind, Kind::Test | Kind::Arithmetic)
        || TESTS.contains(&acts_as(command))
        || search_of_xargs(command).is_some()
        || is_lookup(command)
}

/// Whether the pipeline is like `! grep -q ERROR log`, which has no use on its own but as an assertion. `! cleanup`
/// and `! ((i++))` are ways to ignore an exit code.
pub fn is_denial(pipeline: &Pipeline<'_>) -> bool {
    let last = pipeline.commands.last().filter(|_| pipeline.is_negated);
    last.is_some_and(|it| is_question(it) && !matches!(it.kind, Kind::Arithmetic))
}

/// The variable that is the whole pipeline, as in `$DEBUG && …`. It asks a question if its value is `false`.
pub fn switch<'a>(pipeline: &Pipeline<'a>) -> Option<&'a str> {
    let [Command { kind: Kind::Simple, words, .. }] = &pipeline.commands[..] else { return None };
    let [word] = &words[..] else { return None };
    let is_variable = word.unquoted().starts_with('$') && !word.text.contains(['(', '`']);
    (is_variable && !pipeline.is_negated).then_some(word.text)
}
