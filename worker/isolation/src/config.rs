//! The settings of the isolation: the level, and the section `[isolation]`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

use crate::account::{Account, AccountError, Range, group};
use crate::cgroup::network::ADDRESSES_MAX;
use crate::firewall;
use crate::steps::PATHS_MAX;
use muster_model::values::size::Size;
use serde::Deserialize;

/// Default of `isolation.processes`. It is enough for every framework and contains a fork bomb.
const PROCESSES: u32 = 32_768;
/// Minimum of `isolation.processes`: a shell with a pipe, and the threads of one program.
const PROCESSES_MIN: u32 = 16;
/// Addresses at which clouds give the credentials of a machine, or of a role, to every program.
const METADATA: [&str; 8] = [
    "169.254.169.254",
    "fd00:ec2::254",
    "169.254.170.2",
    "169.254.170.23",
    "fd00:ec2::23",
    "fd20:ce::254",
    "168.63.129.16",
    "100.100.100.200",
];

/// The devices of InfiniBand, RoCE and EFA, GDRCopy, Slingshot, Omni-Path, and Google's A3 Mega.
const FABRICS: [&str; 6] = [
    "/dev/infiniband",
    "/dev/gdrdrv",
    "/dev/cxi*",
    "/dev/hfi1*",
    "/dev/dmabuf_import*",
    "/dev/aperture_devices",
];

/// How far tasks are isolated. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    None,
    User,
    Sandbox,
}

impl Level {
    /// The name in settings and for display.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::User => "user",
            Self::Sandbox => "sandbox",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The section `[isolation]`. The command line describes its settings.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IsolationConfig {
    /// First and last user ID of jobs, as in `2000000-2999999`.
    pub users: String,
    /// Accounts of this machine by the user who submitted a job. `*` stands for all others, and as an
    /// account for the same name.
    pub accounts: BTreeMap<String, String>,
    /// Groups of this machine that all isolated tasks belong to, by name or ID.
    pub groups: Vec<String>,
    /// Directories of the machine that sandboxed tasks can write.
    pub writable: Vec<PathBuf>,
    /// Devices of sandboxed tasks besides the standard ones and the granted GPUs.
    pub devices: Vec<PathBuf>,
    /// Whether sandboxed tasks that run on one worker have no network.
    pub offline: bool,
    /// Whether tasks can connect to the addresses in `blocked`.
    pub metadata: bool,
    pub blocked: Vec<IpAddr>,
    /// Addresses and networks that reach the replicas of services without a gateway, and so without a key.
    pub replica_clients: Vec<String>,
    /// Maximum number of processes and threads of a task.
    pub processes: u32,
    /// Maximum disk space of a sandboxed task that asks for none. `None` for all that is free.
    pub disk: Option<Size>,
    /// `true` also demands the default level, and enforces parts of a GPU without neighbours. `false` accepts a
    /// lower level than configured, and enforces no parts.
    pub strict: Option<bool>,
}

impl Default for IsolationConfig {
    fn default() -> Self {
        Self {
            users: "1879048192-2013265919".to_owned(),
            accounts: BTreeMap::new(),
            groups: Vec::new(),
            writable: Vec::new(),
            devices: FABRICS.map(PathBuf::from).to_vec(),
            offline: false,
            metadata: false,
            blocked: METADATA.iter().filter_map(|address| address.parse().ok()).collect(),
            replica_clients: Vec::new(),
            processes: PROCESSES,
            disk: None,
            strict: None,
        }
    }
}

/// Errors in these settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IsolationError {
    #[error("isolation.users is {0:?}, not a range of user IDs")]
    Users(String),
    #[error("isolation.accounts gives jobs the account \"root\"")]
    Root,
    #[error("isolation.writable has {0}, not a directory that tasks can share")]
    Writable(PathBuf),
    #[error("isolation.devices has {0}, which is not below /dev")]
    Device(PathBuf),
    #[error("isolation.{setting} has {count} entries; the maximum is {max}")]
    Many { setting: &'static str, count: usize, max: usize },
    #[error("isolation.processes is {0}; the minimum is {PROCESSES_MIN}")]
    Processes(u32),
    #[error("isolation.replica_clients has {0:?}, which is neither an IP address nor a network")]
    ReplicaClient(String),
}

impl IsolationError {
    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Users(_) => {
                "write the first and the last ID, as in 2000000-2999999; IDs below 1000 are reserved"
            }
            Self::Root => "use the account of a person, or remove the entry to give each job its own user",
            Self::Writable(_) => "write an absolute path below the root directory, as in /data",
            Self::Device(_) => "write the path of a device file or of a directory of them, as in /dev/fuse",
            Self::Many { .. } => "name a directory above several of them",
            Self::ReplicaClient(_) => "write an address or a network, as in 10.0.0.9 or 10.0.1.0/24",
            Self::Processes(_) => "the default is enough for most programs",
        }
    }
}

impl IsolationConfig {
    /// The level below which the worker does not start. `wanted` is `configured`, or else the default.
    #[must_use]
    pub fn demanded(&self, configured: Option<Level>, wanted: Option<Level>) -> Option<Level> {
        match self.strict {
            None => configured,
            Some(true) => wanted,
            Some(false) => None,
        }
    }

    /// Whether a task that exceeds its part of a GPU is ended.
    #[must_use]
    pub fn enforces_part(&self, has_neighbours: bool) -> bool {
        self.strict.unwrap_or(has_neighbours)
    }

    /// The accounts and groups that this machine does not have, or that tasks never use. The tasks that need
    /// them do not start here.
    #[must_use]
    pub fn account_faults(&self) -> Vec<AccountError> {
        let mut faults = Account::faults(&self.accounts);
        faults.extend(self.groups.iter().filter_map(|name| group(name).err()));
        faults
    }

    /// The valid settings that do not work on this machine.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let missing = self.writable.iter().filter(|dir| !dir.is_dir()).map(|dir| {
            format!("isolation.writable has {}, which is not a directory on this machine", dir.display())
        });
        self.account_faults().iter().map(ToString::to_string).chain(missing).collect()
    }

    /// All invalid settings.
    #[must_use]
    pub fn faults(&self) -> Vec<IsolationError> {
        let mut faults = Vec::new();
        if Range::parse(&self.users).is_none() {
            faults.push(IsolationError::Users(self.users.clone()));
        }
        if self.accounts.values().any(|account| account == "root") {
            faults.push(IsolationError::Root);
        }
        let is_shared = |path: &&PathBuf| is_plain(path, Path::new("/"));
        faults.extend(
            self.writable.iter().filter(|path| !is_shared(path)).cloned().map(IsolationError::Writable),
        );
        let is_device = |path: &&PathBuf| is_plain(path, Path::new("/dev"));
        faults
            .extend(self.devices.iter().filter(|path| !is_device(path)).cloned().map(IsolationError::Device));
        let unreadable = self.replica_clients.iter().filter(|text| firewall::network(text).is_none());
        faults.extend(unreadable.cloned().map(IsolationError::ReplicaClient));
        for (setting, count, max) in [
            ("replica_clients", self.replica_clients.len(), ADDRESSES_MAX),
            ("writable", self.writable.len(), PATHS_MAX),
            ("devices", self.devices.len(), PATHS_MAX),
            ("blocked", self.blocked.len(), ADDRESSES_MAX),
        ] {
            if count > max {
                faults.push(IsolationError::Many { setting, count, max });
            }
        }
        if self.processes < PROCESSES_MIN {
            faults.push(IsolationError::Processes(self.processes));
        }
        faults
    }
}

/// Whether the path is below `top`, without `..`.
fn is_plain(path: &Path, top: &Path) -> bool {
    let has_up = path.components().any(|part| matches!(part, Component::ParentDir));
    path.starts_with(top) && path != top && !has_up
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolation_settings_that_the_machine_lacks_cause_warnings() {
        let text = "writable = ['/usr', '/no/such/directory']\ngroups = ['4000', '0', 'no-such-group']\n";
        let warnings = toml::from_str::<IsolationConfig>(text).unwrap().warnings();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        for (warning, part) in warnings.iter().zip(["\"0\"", "no-such-group", "/no/such/directory"]) {
            assert!(warning.contains(part), "{warning}");
        }
    }

    #[test]
    fn isolation_demands_a_configured_level_and_protects_neighbours_unless_strict_is_set() {
        let user = Some(Level::User);
        let sandbox = Some(Level::Sandbox);
        for (text, demands, enforces) in [
            ("", [user, None], [true, false]),
            ("strict = true", [user, sandbox], [true, true]),
            ("strict = false", [None, None], [false, false]),
        ] {
            let config: IsolationConfig = toml::from_str(text).unwrap();
            assert_eq!([config.demanded(user, user), config.demanded(None, sandbox)], demands, "{text}");
            assert_eq!([config.enforces_part(true), config.enforces_part(false)], enforces, "{text}");
        }
    }

    #[test]
    fn isolation_settings_are_checked() {
        assert_eq!(IsolationConfig::default().faults(), []);
        assert_eq!(IsolationConfig::default().blocked.len(), METADATA.len());
        let text = "users = '5-9'\nwritable = ['/', '/data']\ndevices = ['/dev/../etc']\nprocesses = 1\n\
                    accounts = {ann = 'root'}\n";
        let config: IsolationConfig = toml::from_str(text).unwrap();
        let expected = [
            IsolationError::Users("5-9".into()),
            IsolationError::Root,
            IsolationError::Writable("/".into()),
            IsolationError::Device("/dev/../etc".into()),
            IsolationError::Processes(1),
        ];
        assert_eq!(config.faults(), expected);
        assert!(toml::from_str::<IsolationConfig>("blocked = [\"metadata\"]").is_err());
    }
}
