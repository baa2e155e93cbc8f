//! Chooses the level of isolation for a worker, and gives the reason.

use std::path::Path;

use crate::account::Range;
use crate::cgroup::{Kind, network};
use crate::config::{IsolationConfig, Level};
use crate::sandbox::trial;
use muster_model::workers::tenancy::AS_CONFIGURED;

/// [`Choice::open`] if an operator allows it.
pub const ALLOWED: &str = "isolation.metadata is set";

/// Capabilities of the worker that a change of the user needs: `CAP_CHOWN`, `CAP_DAC_OVERRIDE`,
/// `CAP_KILL`, `CAP_SETGID`, `CAP_SETUID`.
const NEEDED: [u32; 5] = [0, 1, 5, 6, 7];

/// The chosen level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub level: Level,
    /// Why it is not a higher one. Empty for the highest.
    pub reason: String,
    /// Why tasks can connect to the metadata service of a cloud. Empty if they cannot, or if the level is
    /// `none`.
    pub open: String,
}

/// What the choice depends on.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    /// The configured level, or else the [default](crate::default). Without one, tasks keep the rights of the worker.
    pub level: Option<Level>,
    pub config: &'a IsolationConfig,
    /// The data directory of the worker.
    pub dir: &'a Path,
    /// The socket for tasks.
    pub socket: &'a Path,
    pub cgroup: Kind,
}

impl Choice {
    /// The text for the registration: the cgroup backend, the level and the reason.
    #[must_use]
    pub fn registered(&self, cgroup: Kind) -> String {
        format!("{cgroup} {} {}", self.level, self.reason).trim_end().to_owned()
    }
}

/// Chooses the highest level up to the configured one that this machine allows.
#[must_use]
pub fn choose(wish: &Wish<'_>) -> Choice {
    let (level, reason) = level(wish);
    let open = match level {
        Level::None => String::new(),
        _ if wish.config.metadata => ALLOWED.to_owned(),
        _ => network::check(wish.cgroup).err().unwrap_or_default(),
    };
    Choice { level, reason, open }
}

fn level(wish: &Wish<'_>) -> (Level, String) {
    let configured = || AS_CONFIGURED.to_owned();
    match wish.level {
        None => return (Level::None, "not configured".to_owned()),
        Some(Level::None) => return (Level::None, configured()),
        _ => {}
    }
    if let Some(obstacle) = against_users(wish) {
        return (Level::None, obstacle);
    }
    if wish.level == Some(Level::User) {
        return (Level::User, configured());
    }
    if wish.cgroup == Kind::None {
        return (Level::User, "no cgroups".to_owned());
    }
    match trial(wish.dir) {
        Ok(()) => (Level::Sandbox, String::new()),
        Err(obstacle) => (Level::User, obstacle),
    }
}

/// Why tasks cannot have their own users.
fn against_users(wish: &Wish<'_>) -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("not root".to_owned());
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    if !has_rights(&status) {
        return Some("root without the capability to change users".to_owned());
    }
    let map = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let is_mapped = Range::parse(&wish.config.users).is_some_and(|users| has_users(&map, users));
    if !is_mapped {
        return Some(format!("this container has no users {}", wish.config.users));
    }
    if let Some(closed) = closed(wish.dir) {
        return Some(format!("other users cannot enter {}", closed.display()));
    }
    let dir = std::path::absolute(wish.dir).unwrap_or_else(|_| wish.dir.to_owned());
    if !wish.socket.starts_with(&dir) {
        return Some("the path of the data directory is too long".to_owned());
    }
    None
}

fn has_rights(status: &str) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0);
    NEEDED.iter().all(|capability| effective & (1 << capability) != 0)
}

/// Whether the text of `/proc/self/uid_map` contains all these users in one line: the first ID here, the
/// first ID outside, and their number.
fn has_users(map: &str, users: Range) -> bool {
    let (first, last) = (u64::from(users.first), u64::from(users.first) + u64::from(users.count));
    map.lines().any(|line| {
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|number| number.parse().ok()).collect();
        matches!(numbers[..], [from, _, count] if from <= first && last <= from + count)
    })
}

/// The outermost directory on the way to `dir` that other users cannot enter.
#[must_use]
pub fn closed(dir: &Path) -> Option<std::path::PathBuf> {
    use std::os::unix::fs::PermissionsExt;
    let real = dir.canonicalize().ok()?;
    let is_closed = |at: &&Path| std::fs::metadata(at).is_ok_and(|found| found.permissions().mode() & 1 == 0);
    real.ancestors().filter(is_closed).last().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn isolation_is_off_unless_it_is_wanted() {
        let top = tempfile::tempdir().unwrap();
        let config = IsolationConfig::default();
        let wish =
            |level| Wish { level, config: &config, dir: top.path(), socket: top.path(), cgroup: Kind::V1 };
        for (level, why) in [(None, "not configured"), (Some(Level::None), "as configured")] {
            let chosen = choose(&wish(level));
            assert_eq!((chosen.level, chosen.open.as_str()), (Level::None, ""));
            assert_eq!(chosen.registered(Kind::V1), format!("cgroup1 none {why}"));
        }
        std::fs::set_permissions(top.path(), PermissionsExt::from_mode(0o700)).unwrap();
        let forced = choose(&wish(Some(Level::Sandbox)));
        assert_eq!(forced.level, Level::None, "{}", forced.reason);
    }

    #[test]
    fn isolation_needs_rights_users_and_an_open_way() {
        assert!(has_rights("Name:\tx\nCapEff:\t00000000a80425fb\n"));
        assert!(!has_rights("CapEff:\t0000000000000000\n") && !has_rights(""));
        let users = |text| Range::parse(text).unwrap();
        let machine = "         0          0 4294967295\n";
        assert!(has_users(machine, users("1879048192-2013265919")));
        let container = "0 100000 65536\n";
        assert!(has_users(container, users("60000-65535")) && !has_users(container, users("60000-65536")));

        let top = tempfile::tempdir().unwrap();
        std::fs::set_permissions(top.path(), PermissionsExt::from_mode(0o700)).unwrap();
        let dir = top.path().join("a");
        std::fs::create_dir(&dir).unwrap();
        let real = top.path().canonicalize().unwrap();
        assert!(closed(&dir).is_some_and(|closed| real.starts_with(closed)));
        std::fs::set_permissions(top.path(), PermissionsExt::from_mode(0o711)).unwrap();
        assert_ne!(closed(&dir), Some(real));
    }
}
