//! How far a worker with these settings isolates its tasks on this machine.

use super::finding::Finding;
use muster_isolation::cgroup::Kind;
use muster_isolation::choice::ALLOWED;
use muster_isolation::{Choice, Level, Wish, choose, default};
use muster_model::workers::tenancy::lacks_isolation;
use muster_worker::WorkerConfig;
use std::path::Path;

const CHECK: &str = "isolation";

/// Tries to create a sandbox, and removes it again.
pub fn check(config: &WorkerConfig) -> Finding {
    let demanded = config.isolation_settings.demanded(config.isolation, wanted(config));
    judge(config.isolation, demanded, &choice(config))
}

/// A worker gets the default level when it joins.
fn wanted(config: &WorkerConfig) -> Option<Level> {
    let new = (!muster_worker::join::has_joined(&config.data_dir)).then_some(Level::Sandbox);
    default::wanted(config.isolation, &config.data_dir).or(new)
}

pub fn choice(config: &WorkerConfig) -> Choice {
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    // A worker that was never started has no directory yet.
    let existing = dir.ancestors().find(|at| at.is_dir()).unwrap_or(Path::new("/"));
    choose(&Wish {
        level: wanted(config),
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

fn judge(configured: Option<Level>, demanded: Option<Level>, choice: &Choice) -> Finding {
    let Choice { level, reason, open } = choice;
    let hint = "run the worker as root, with a data directory that other users can enter, as in \
                /var/lib/muster/worker";
    if let Some(demanded) = demanded.filter(|demanded| demanded > level) {
        let result =
            format!("the worker does not start, because it lacks the isolation {demanded}: {reason}");
        return Finding::error(CHECK, result, hint);
    }
    if let Some(configured) = configured.filter(|configured| configured > level) {
        let result = format!("tasks have the isolation {level}, not {configured}: {reason}");
        return Finding::warning(CHECK, result, hint);
    }
    if *level > Level::None && !open.is_empty() && open != ALLOWED {
        let result = format!("tasks can use the metadata service of a cloud: {open}");
        return Finding::warning(CHECK, result, "block its address for the users of jobs in the firewall");
    }
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let users =
        if lacks_isolation(level.as_str(), reason) { "; a new worker belongs to its first user" } else { "" };
    Finding::ok(CHECK, format!("tasks have the isolation {level}{why}{users}"))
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
    fn isolation_below_the_configured_level_is_an_error_unless_it_is_accepted() {
        let choice = |level, reason: &str, open: &str| Choice {
            level,
            reason: reason.to_owned(),
            open: open.to_owned(),
        };
        let none = choice(Level::None, "not root", "");
        assert_eq!(judge(Some(Level::User), Some(Level::User), &none).state, State::Error);
        let missing = judge(Some(Level::Sandbox), None, &none);
        assert_eq!(missing.result, "tasks have the isolation none, not sandbox: not root");
        assert_eq!((missing.state, judge(None, None, &none).state), (State::Warning, State::Ok));
        assert_eq!(
            judge(None, None, &choice(Level::Sandbox, "", "")).result,
            "tasks have the isolation sandbox"
        );
        let open = judge(None, None, &choice(Level::User, "no cgroups", "no cgroups"));
        assert_eq!(open.result, "tasks can use the metadata service of a cloud: no cgroups");
    }
}
