//! With `--compat slurm` before a script, all words after the script are its arguments, as for `sbatch`. Options
//! among them are not those of `muster submit`.

use super::verb::Verb;
use clap::Command;
use muster_client::output;
use std::borrow::Cow;
use std::ffi::OsString;

/// The command line with `--` between a script for Slurm and its arguments.
pub fn separated(raw: &[OsString], program: impl Fn() -> Command) -> Cow<'_, [OsString]> {
    let mentions = raw.iter().any(|word| word.to_string_lossy().starts_with("--compat"));
    if !mentions {
        return Cow::Borrowed(raw);
    }
    let program = program();
    let words: Vec<String> = raw.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let verb = Verb::of(&program, &words);
    let (mut at, mut for_slurm) = (verb.end, false);
    while let Some(word) =
        words.get(at).filter(|word| word.len() > 1 && word.starts_with('-') && *word != "--")
    {
        for_slurm |= word == "--compat=slurm"
            || word == "--compat" && words.get(at + 1).is_some_and(|to| to == "slurm");
        at += 1 + usize::from(verb.takes_next_word(word));
    }
    let has_arguments = words.get(at).is_some_and(|word| word != "--") && at + 1 < words.len();
    if !for_slurm || !has_arguments || !["submit", "validate"].contains(&verb.first()) {
        return Cow::Borrowed(raw);
    }
    // No script runs, so this can only ask for the document.
    let rest = words[at + 1..].join(" ");
    if verb.first() == "validate" && ["-o json", "--output json", "--output=json"].contains(&rest.as_str()) {
        return Cow::Borrowed(raw);
    }
    let is_own = |word: &&String| {
        let name = word.strip_prefix("--").map(|name| name.split('=').next().unwrap_or(name));
        name.is_some_and(|name| verb.arguments().any(|argument| argument.get_long() == Some(name)))
    };
    if let Some(own) = words[at + 1..].iter().find(is_own) {
        output::talk(&format!(
            "warning: {own} is an argument of the script, because it follows {}; options of `{}` come before it",
            words[at],
            verb.path()
        ));
    }
    let (before, after) = raw.split_at(at + 1);
    Cow::Owned([before, &[OsString::from("--")], after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_after_a_script_for_slurm_are_its_arguments() {
        for (line, separate) in [
            ("submit --compat slurm launch.sh train.sh", "submit --compat slurm launch.sh -- train.sh"),
            ("submit --compat=slurm --wait a.sh --lr 1", "submit --compat=slurm --wait a.sh -- --lr 1"),
            (
                "--context dev submit --compat slurm a.sh -- x",
                "--context dev submit --compat slurm a.sh -- -- x",
            ),
            ("validate --compat slurm - 1", "validate --compat slurm - -- 1"),
            ("submit --compat slurm a.sh", "submit --compat slurm a.sh"),
            ("submit a.sh --compat slurm --wait", "submit a.sh --compat slurm --wait"),
            ("validate --compat slurm a.sh -o json", "validate --compat slurm a.sh -o json"),
            ("submit a.yaml b.yaml", "submit a.yaml b.yaml"),
            ("run --name x -- a --compat slurm b c", "run --name x -- a --compat slurm b c"),
        ] {
            let raw: Vec<OsString> =
                std::iter::once("muster").chain(line.split(' ')).map(Into::into).collect();
            let found = separated(&raw, crate::args::command);
            let found: Vec<_> = found.iter().skip(1).map(|word| word.to_string_lossy()).collect();
            assert_eq!(found.join(" "), separate);
        }
    }
}
