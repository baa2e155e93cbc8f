//! The command line: every released verb and option of `muster` itself reaches the parser.
//!
//! The program handles its hidden verbs and `--version` before the parser, so only a real process shows
//! this. `cli/src/released_test.rs` gives all rows of `cli.txt` to the parser.

use crate::change::{BreakingChange, assert_none};
use crate::program::Program;
use crate::release::Release;
use std::collections::BTreeSet;

const HINT: &str = "accept it again; a renamed verb or option keeps its old name as an alias";

/// The reason why the program no longer accepts this first word of a released command line.
fn judge(program: &Program, first: &str) -> Option<BreakingChange> {
    // The verb `help` prints the help without an option.
    let args = if first == "help" { vec![first] } else { vec![first, "--help"] };
    let ran = program.run(&args.into_iter().map(str::to_owned).collect::<Vec<_>>(), &[]);
    let is_accepted = ran.code == Some(0) && ran.stdout.contains("muster ");
    let error = ran.stderr.lines().next().unwrap_or_default();
    (!is_accepted)
        .then(|| BreakingChange::new(format!("muster {first}"), format!("not accepted: {error}"), HINT))
}

#[test]
fn verbs_of_the_last_release_reach_the_parser() {
    let program = Program::new();
    let mut tried = BTreeSet::new();
    let release = Release::last();
    let mut changes = Vec::new();
    for [_, line] in release.rows::<2>("cli.txt") {
        let first = line.split(' ').nth(1).expect("a word after `muster`");
        if tried.insert(first.to_owned()) {
            changes.extend(judge(&program, first));
        }
    }
    assert_none(&release.commit, &changes);
}
