//! How far a worker with these settings isolates its tasks on this machine.

use super::finding::Finding;
use muster_isolation::cgroup::Kind;
use muster_isolation::choice::ALLOWED;
use muster_isolation::{Choice, Level, Wish, choose, default};
use muster_worker::WorkerConfig;
use std::path::Path;

const CHECK: &str = "isolation";

/// Tries to create a sandbox, and removes it again.
pub fn check(config: &WorkerConfig) -> Finding {
    judge(config.isolation, &choice(config))
}

pub fn choice(config: &WorkerConfig) -> Choice {
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    // A worker that was never started has no directory yet.
    let existing = dir.ancestors().find(|at| at.is_dir()).unwrap_or(Path::new("/"));
    // A worker that has not joined yet learns the default from its cluster. This is that of a new one.
    let new = (!muster_worker::join::has_joined(&dir)).then_some(Level::Sandbox);
    choose(&Wish {
        level: default::wanted(config.isolation, &dir).or(new),
        config: &config.isolation_settings,
        dir: existing,
        socket: existing,
        // Another check tells whether there are cgroups.
        cgroup: Kind::V2,
    })
}

/// The accounts in `isolation.accounts` with which tasks would not start.
pub fn accounts_of(config: &WorkerConfig) -> Option<Finding> {
    let faults: Vec<String> =
        config.isolation_settings.account_faults().iter().map(ToString::to_string).collect();
    let hint = "create the account on this machine with an ID of 1000 or more, or correct isolation.accounts \
                or isolation.groups";
    (!faults.is_empty()).then(|| Finding::warning(CHECK, faults.join("; "), hint))
}

fn judge(wanted: Option<Level>, choice: &Choice) -> Finding {
    let Choice { level, reason, open } = choice;
    if let Some(wanted) = wanted.filter(|wanted| wanted > level) {
        let result = format!("tasks have the isolation {level}, not {wanted}: {reason}");
        let hint = "run the worker as root, with a data directory that other users can enter, as in \
                    /var/lib/muster/worker";
        return Finding::warning(CHECK, result, hint);
    }
    if *level > Level::None && !open.is_empty() && open != ALLOWED {
        let result = format!("tasks can use the metadata service of a cloud: {open}");
        return Finding::warning(CHECK, result, "block its address for the users of jobs in the firewall");
    }
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    Finding::ok(CHECK, format!("tasks have the isolation {level}{why}"))
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;
    use muster_isolation::IsolationConfig;

    #[test]
    fn account_that_the_machine_lacks_is_a_warning() {
        let with = |account: &str| {
            let accounts = [("ann".to_owned(), account.to_owned())].into();
            let isolation_settings = IsolationConfig { accounts, ..IsolationConfig::default() };
            accounts_of(&WorkerConfig { isolation_settings, ..WorkerConfig::default() })
        };
        assert!(with("no-such-account").is_some_and(|found| found.state == State::Warning));
        assert_eq!(with("*"), None);
    }

    #[test]
    fn isolation_below_the_configured_level_is_a_warning() {
        let choice = |level, reason: &str, open: &str| Choice {
            level,
            reason: reason.to_owned(),
            open: open.to_owned(),
        };
        let none = choice(Level::None, "not root", "");
        let missing = judge(Some(Level::Sandbox), &none);
        assert_eq!(missing.result, "tasks have the isolation none, not sandbox: not root");
        assert_eq!((missing.state, judge(None, &none).state), (State::Warning, State::Ok));
        assert_eq!(judge(None, &choice(Level::Sandbox, "", "")).result, "tasks have the isolation sandbox");
        let open = judge(None, &choice(Level::User, "no cgroups", "no cgroups"));
        assert_eq!(open.result, "tasks can use the metadata service of a cloud: no cgroups");
    }
}
