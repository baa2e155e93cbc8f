//! Runs each text of `texts.txt` as it is, and with a crash planted in each of its programs.

use crate::sandbox::{IMITATED, Sandbox};
use muster_shell::Purpose;
use std::collections::BTreeSet;

const THREADS: usize = 4;

/// What is wrong with the verdicts about one text. `handled` has the programs whose failure the text handles.
fn faults(text: &str, handled: &[&str]) -> Vec<String> {
    let sandbox = Sandbox::new();
    let plain = sandbox.run_command(&["/bin/bash", "-c", text].map(str::to_owned), Purpose::Task, None);
    let sound = sandbox.run(text, Purpose::Task, None);
    if (sound.code, &sound.stdout) != (0, &plain.stdout) {
        return vec![format!("{text}differs from a terminal: {sound:?}, {plain:?}")];
    }
    let mut faults = Vec::new();
    for call in sound.calls.iter().collect::<BTreeSet<_>>() {
        let program = call.split(' ').next().unwrap();
        if handled.contains(&program) {
            continue;
        }
        // The code 1 is the hardest, because it is an answer of `grep` and of a test.
        let code = if IMITATED.split(' ').any(|name| name == program) { 1 } else { 3 };
        let ended = sandbox.run(text, Purpose::Task, Some((call, code)));
        let is_one_command = !text.trim().contains(['\n', '|', '&', ';']) || text.contains("exec ");
        // `xargs` has its own code for a failed program.
        if ![code, 123].contains(&ended.code) || !(is_one_command || ended.failure.is_some()) {
            faults.push(format!("{text}loses the crash of `{call}`: {ended:?}"));
        }
    }
    faults
}

#[test]
fn text_fails_for_each_planted_crash_and_never_without_one() {
    let entries: Vec<_> = include_str!("texts.txt").split("\n---").skip(1).collect();
    assert!(entries.len() >= 80);
    let of_entry = |entry: &&str| {
        let (head, text) = entry.split_once('\n').unwrap();
        let handled = head.split_once("handles").map_or("", |(_, programs)| programs);
        faults(&format!("{}\n", text.trim_end()), &handled.split_whitespace().collect::<Vec<_>>())
    };
    let found: Vec<String> = std::thread::scope(|scope| {
        let parts = entries.chunks(entries.len().div_ceil(THREADS));
        let threads: Vec<_> = parts
            .map(|part| scope.spawn(move || part.iter().flat_map(of_entry).collect::<Vec<_>>()))
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(found.is_empty(), "{}", found.join("\n\n"));
}
