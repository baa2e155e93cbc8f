//! Commands in messages. If the user chose a cluster with `--context`, a command that a message names needs
//! that option too, or it would go to another cluster.

use std::borrow::Cow;
use std::sync::OnceLock;

/// The context of the option.
static CONTEXT: OnceLock<String> = OnceLock::new();

/// Verbs that call the cluster.
const VERBS: &[&str] = &[
    "approve",
    "artifact",
    "audit",
    "auth",
    "autoscale",
    "backfill",
    "budget",
    "cancel",
    "checkpoint",
    "cluster",
    "cost",
    "dashboard",
    "drill",
    "events",
    "explain",
    "gpus",
    "graph",
    "hold",
    "job",
    "lineage",
    "login",
    "logout",
    "logs",
    "notify",
    "plan",
    "pool",
    "ps",
    "queue",
    "quota",
    "ranks",
    "reject",
    "release",
    "requeue",
    "rerun",
    "reservation",
    "role",
    "run",
    "schedule",
    "secret",
    "service",
    "show",
    "signal",
    "slo",
    "stacks",
    "store",
    "submit",
    "token",
    "top",
    "topology",
    "update",
    "user",
    "wait",
    "worker",
    "workers",
];

/// All later messages name this context in their commands.
pub fn choose_context(name: &str) {
    let _ = CONTEXT.set(name.to_owned());
}

/// The message with the chosen context in its commands. Unchanged without `--context`.
#[must_use]
pub fn complete(message: &str) -> Cow<'_, str> {
    match CONTEXT.get() {
        Some(context) => Cow::Owned(in_context(message, context)),
        None => Cow::Borrowed(message),
    }
}

/// Adds the option to each command, which follows a backtick or a colon.
fn in_context(message: &str, context: &str) -> String {
    const PROGRAM: &str = "muster ";
    let (mut out, mut rest) = (String::with_capacity(message.len()), message);
    while let Some(at) = rest.find(PROGRAM) {
        let (before, after) = rest.split_at(at + PROGRAM.len());
        out.push_str(before);
        rest = after;
        let is_command = before[..at].ends_with('`') || before[..at].ends_with(": ");
        if is_command && calls_cluster(after) {
            out.push_str("--context ");
            out.push_str(context);
            out.push(' ');
        }
    }
    out + rest
}

fn calls_cluster(command: &str) -> bool {
    let mut words = command.split(' ').map(|word| word.trim_end_matches(|c: char| !c.is_ascii_lowercase()));
    let (verb, next) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    match verb {
        // The daemon has no second word.
        "worker" => command.starts_with("worker ") && next.starts_with(|c: char| c.is_ascii_lowercase()),
        // It is offline, and the option would name its new context.
        "cluster" => next != "restore",
        verb => VERBS.contains(&verb),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_has_the_chosen_context_in_its_commands() {
        for (message, expected) in [
            ("hint: `muster ps` lists jobs", "hint: `muster --context test ps` lists jobs"),
            (
                "hint: wait until it ends: muster worker show w1",
                "hint: wait until it ends: muster --context test worker show w1",
            ),
            (
                "`muster cancel 4`, or `muster logs 4 -f`",
                "`muster --context test cancel 4`, or `muster --context test logs 4 -f`",
            ),
        ] {
            assert_eq!(in_context(message, "test"), expected);
        }
    }

    #[test]
    fn hint_without_a_call_to_the_cluster_is_unchanged() {
        for message in [
            "hint: `muster context list`",
            "hint: `muster --context other ps`",
            "hint: stop `muster worker` on its machine",
            "hint: `muster cluster restore FILE`",
            "the muster ps of last week",
            "start it: muster coordinator --data-dir c1",
        ] {
            assert_eq!(in_context(message, "test"), message);
        }
    }
}
