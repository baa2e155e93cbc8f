//! Isolates the attempts of a worker: chooses the user, gives it the files, and describes the sandbox.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::account::{Account, AccountError, Range, group};
use crate::config::{IsolationConfig, Level};
use crate::files::{Furniture, ROOM, admit, furnish, give, name_shared_group};
use crate::firewall::{self, ClosedPort};
use crate::order::{Isolation, Room};
use crate::readable::{PRIVATE, Reader};
use crate::rights::with_rights;

/// The umask with which the group of a file can change it.
const SHARING_UMASK: u32 = 0o002;
/// The mode of a directory whose new entries get its group, which can write to it.
const INHERITED: u32 = 0o2030;

/// The isolation of a worker's attempts.
#[derive(Clone, Debug)]
pub struct Isolator {
    level: Level,
    config: IsolationConfig,
    users: Range,
    /// The directory of the worker, absolute.
    worker: PathBuf,
    /// The directory of the worker's program, which tasks call.
    program: Option<PathBuf>,
    /// Whether the machine can block connections.
    can_block: bool,
}

/// What the isolation of an attempt depends on.
#[derive(Clone, Copy, Debug)]
pub struct Task<'a> {
    /// The directory of the attempt, and those in it that the task writes or reads as its own.
    pub root: &'a Path,
    pub dirs: &'a [PathBuf],
    /// Limits in bytes. 0 for none.
    pub memory: u64,
    pub disk: u64,
    /// The attempt runs on several workers.
    pub is_gang: bool,
    /// MPS limits the part of a GPU that the attempt has. Its server knows processes by their IDs and
    /// their shared memory, which are those of the machine.
    pub has_mps: bool,
    /// The directory with the files of secrets.
    pub secrets: Option<&'a Path>,
    /// Bytes that the worker has placed for the task beyond its limit, such as the checkpoints of other ranks.
    pub extra_disk: u64,
}

impl Isolator {
    /// Creates the isolator of the worker in `worker` with the chosen level.
    #[must_use]
    pub fn new(
        level: Level,
        config: IsolationConfig,
        worker: &Path,
        program: Option<PathBuf>,
        can_block: bool,
    ) -> Self {
        // The settings were checked before. Without users, no level above `none` is possible.
        let users = Range::parse(&config.users);
        let level = if users.is_none() { Level::None } else { level };
        let worker = std::path::absolute(worker).unwrap_or_else(|_| worker.to_owned());
        let users = users.unwrap_or(Range { first: u32::MAX - 1, count: 1 });
        Self { level, config, users, worker, program, can_block }
    }

    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// See [`IsolationConfig::enforces_part`].
    #[must_use]
    pub fn enforces_part(&self, has_neighbours: bool) -> bool {
        self.config.enforces_part(has_neighbours)
    }

    /// Maximum number of processes and threads of a task.
    #[must_use]
    pub fn processes(&self) -> u32 {
        self.config.processes
    }

    /// The directories of the machine that isolated tasks can write, and the devices besides the standard
    /// ones and GPUs.
    #[must_use]
    pub fn shared(&self) -> (&[PathBuf], &[PathBuf]) {
        (&self.config.writable, &self.config.devices)
    }

    /// The user of an attempt of this job, which `submitter` has submitted. `None` for the user of the
    /// worker.
    ///
    /// # Errors
    /// The configured account cannot be used.
    pub fn account(&self, job: u64, submitter: &str) -> Result<Option<Account>, AccountError> {
        if self.level == Level::None {
            return Ok(None);
        }
        let own = || Account::of_job(self.users, job);
        let mut account = Account::of_user(&self.config.accounts, submitter)?.unwrap_or_else(own);
        account.groups.extend(self.shared_group());
        for name in &self.config.groups {
            account.groups.push(group(name)?);
        }
        account.groups.sort_unstable();
        account.groups.dedup();
        Ok(Some(account))
    }

    /// The path that a container of this account mounts read-only for `source`.
    ///
    /// # Errors
    /// Why it cannot, as the rest of a sentence about the mount.
    pub fn readable(&self, source: &Path, account: &Account) -> Result<PathBuf, String> {
        self.reader(account)?.check(source)
    }

    /// Checks that a container of this account can mount `source`, which is below a shared directory.
    ///
    /// # Errors
    /// Why it cannot, as the rest of a sentence about the mount.
    pub fn check_fixed(&self, source: &Path, account: &Account) -> Result<(), String> {
        self.reader(account)?.check_fixed(source)
    }

    fn reader<'a>(&self, account: &'a Account) -> Result<Reader<'a>, String> {
        let mounts =
            std::fs::read("/proc/self/mounts").map_err(|error| format!("cannot be checked: {error}"))?;
        Ok(Reader {
            account,
            users: self.config.accounts.is_empty().then_some(self.users),
            private: PRIVATE.into_iter().map(PathBuf::from).chain([self.worker.clone()]).collect(),
            mounts: String::from_utf8_lossy(&mounts).into_owned(),
        })
    }

    /// Whether tasks have no network, and the addresses that they must not reach.
    #[must_use]
    pub fn network(&self) -> (bool, Vec<std::net::IpAddr>) {
        (self.config.offline, if self.config.metadata { Vec::new() } else { self.config.blocked.clone() })
    }

    /// Whether the ports of replicas that need a key are closed to all but gateways.
    #[must_use]
    pub fn closes_ports(&self) -> bool {
        self.level > Level::None && !self.admits_all_clients()
    }

    /// Whether the operator has opened those ports to every address.
    #[must_use]
    pub fn admits_all_clients(&self) -> bool {
        self.replica_clients().any(|network| network.prefix_len() == 0)
    }

    /// The filter for the port of a replica with this pass and user.
    #[must_use]
    pub fn closed_port(&self, port: u16, pass: &str, uid: u32) -> ClosedPort {
        let admitted = self.replica_clients().collect();
        ClosedPort { port, pass: pass.to_owned(), uid, jobs: self.users, admitted }
    }

    fn replica_clients(&self) -> impl Iterator<Item = ipnet::IpNet> {
        self.config.replica_clients.iter().filter_map(|text| firewall::network(text))
    }

    /// The group of all jobs. `None` if they have no directory to share.
    fn shared_group(&self) -> Option<u32> {
        (!self.config.writable.is_empty()).then_some(self.users.first)
    }

    /// The settings that do not work on this machine with this level.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.config.warnings();
        let is_unshared = |dir: &&PathBuf| {
            self.level == Level::User && dir.metadata().is_ok_and(|dir| dir.mode() & INHERITED != INHERITED)
        };
        warnings.extend(self.config.writable.iter().filter(is_unshared).map(|dir| {
            let (dir, gid) = (dir.display(), self.users.first);
            format!(
                "jobs cannot change each other's files in {dir}; to allow it, run `chgrp {gid} {dir}` and \
                 `chmod g+rwxs {dir}`"
            )
        }));
        warnings
    }

    /// The home directory of an account in an attempt with the directory `root`.
    #[must_use]
    pub fn home(account: &Account, root: &Path) -> PathBuf {
        account.home.clone().unwrap_or_else(|| root.join(ROOM).join("home"))
    }

    /// Gives an attempt its files, and describes its isolation for the shim.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn isolate(&self, task: &Task<'_>, account: &Account) -> io::Result<Isolation> {
        give(task.dirs, account)?;
        let disk = if task.disk > 0 { task.disk } else { self.config.disk.map_or(0, |disk| disk.bytes()) };
        let disk = if disk > 0 { disk.saturating_add(task.extra_disk) } else { 0 };
        // Attempts with the level `user` share the disk without a limit.
        let disk = (self.level == Level::Sandbox).then_some(disk);
        let furniture = furnish(task.root, account, disk)?;
        admit(task.root, account)?;
        let is_sandboxed = self.level == Level::Sandbox && !task.has_mps;
        let blocks = self.can_block && !self.config.metadata;
        if let Some(gid) = self.shared_group() {
            name_shared_group(task.root, gid)?;
        }
        // The accounts of people keep their group and umask, which protect their home directories.
        let shared = self.shared_group().filter(|_| account.home.is_none());
        // Without a sandbox, other jobs could then change the files in `/tmp` and `/dev/shm`. The directory
        // of the attempt always has the group that only this job has.
        let gid = match shared {
            Some(gid) if is_sandboxed && enters_with_group(task.root, account, gid) => gid,
            _ => account.gid,
        };
        Ok(Isolation {
            uid: account.uid,
            gid,
            umask: shared.map(|_| SHARING_UMASK),
            groups: account.groups.clone(),
            blocked: if blocks { self.config.blocked.clone() } else { Vec::new() },
            room: is_sandboxed.then(|| self.room(task, &furniture, account)),
        })
    }

    fn room(&self, task: &Task<'_>, furniture: &Furniture, account: &Account) -> Room {
        let text = |path: &PathBuf| path.display().to_string();
        // The home directory of a person stays writable.
        let home = account.home.as_ref().filter(|home| home.is_dir() && *home != Path::new("/"));
        let is_dir = |path: &&PathBuf| path.is_dir();
        let secrets = task.secrets.map(|dir| dir.display().to_string());
        let (mounted, devices): (Vec<&PathBuf>, Vec<&PathBuf>) =
            self.config.devices.iter().partition(|path| crate::is_mounted_device(path));
        let writable = self.config.writable.iter().filter(is_dir).chain(home);
        Room {
            worker: text(&self.worker),
            attempt: task.root.display().to_string(),
            tmp: text(&furniture.tmp),
            accounts: text(&furniture.accounts),
            visible: self.program.iter().map(text).chain(secrets).collect(),
            writable: writable.chain(mounted.into_iter().filter(is_dir)).map(text).collect(),
            devices: devices.into_iter().map(text).collect(),
            is_offline: self.config.offline && !task.is_gang,
            shared_memory: task.memory,
            place: None,
        }
    }
}

/// Whether the account can enter the directory of its attempt if `gid` is its first group. An NFS server with
/// `manage-gids`, as on Debian, ignores the further groups of a user that it does not know.
fn enters_with_group(root: &Path, account: &Account, gid: u32) -> bool {
    let mut groups = account.groups.clone();
    groups.push(account.gid);
    with_rights(&Account { gid, groups, ..account.clone() }, || root.join(ROOM).metadata().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::values::size::Size;

    fn isolator(level: Level, config: IsolationConfig) -> Isolator {
        Isolator::new(level, config, Path::new("/srv/w1"), Some("/opt/muster".into()), true)
    }

    fn task(root: &Path) -> Task<'_> {
        Task {
            root,
            dirs: &[],
            memory: 64,
            disk: 0,
            is_gang: false,
            has_mps: false,
            secrets: None,
            extra_disk: 0,
        }
    }

    /// The user of this test, so that root is not needed.
    fn own() -> Account {
        let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        let shell = "/bin/sh".to_owned();
        Account { name: "muster-7".to_owned(), uid, gid, groups: vec![gid], home: None, shell }
    }

    #[test]
    fn job_has_its_own_user_above_the_level_none() {
        let config = IsolationConfig { users: "5000-5999".into(), ..IsolationConfig::default() };
        let of = |level| isolator(level, config.clone()).account(7, "ann").unwrap();
        assert_eq!(of(Level::None), None);
        let account = of(Level::User).unwrap();
        assert_eq!((account.uid, account.gid, account.groups.as_slice()), (5007, 5007, &[5007][..]));
        assert_eq!(Isolator::home(&account, Path::new("/a/7")), Path::new("/a/7/room/home"));
    }

    #[test]
    fn shared_group_owns_new_files_only_in_a_sandbox() {
        let top = tempfile::tempdir().unwrap();
        let config = IsolationConfig {
            users: "5000-5999".into(),
            groups: vec!["4000".into()],
            writable: vec!["/usr".into()],
            ..IsolationConfig::default()
        };
        for (level, gid, warnings) in [(Level::User, own().gid, 1), (Level::Sandbox, 5000, 0)] {
            let isolator = isolator(level, config.clone());
            assert_eq!(isolator.account(7, "ann").unwrap().unwrap().groups, [4000, 5000, 5007]);
            let isolation = isolator.isolate(&task(top.path()), &own()).unwrap();
            assert_eq!((isolation.gid, isolation.umask), (gid, Some(0o002)), "{level}");
            assert_eq!(top.path().metadata().unwrap().gid(), own().gid, "{level}");
            assert_eq!(isolator.warnings().len(), warnings, "{level}");
        }
        let unshared = isolator(Level::Sandbox, IsolationConfig::default());
        let isolation = unshared.isolate(&task(top.path()), &own()).unwrap();
        assert_eq!((isolation.gid, isolation.umask), (own().gid, None));
    }

    #[test]
    fn sandbox_is_not_used_with_mps_and_has_a_network_for_gangs() {
        let top = tempfile::tempdir().unwrap();
        let config = IsolationConfig {
            offline: true,
            disk: Some(Size(5)),
            writable: vec!["/usr".into(), "/no/such/directory".into()],
            ..IsolationConfig::default()
        };
        let isolator = isolator(Level::Sandbox, config);
        let isolated = |task: Task<'_>| isolator.isolate(&task, &own()).unwrap();
        let alone = isolated(task(top.path()));
        assert_eq!(alone.blocked, IsolationConfig::default().blocked);
        let room = alone.room.unwrap();
        assert_eq!((room.worker.as_str(), room.is_offline, room.shared_memory), ("/srv/w1", true, 64));
        assert_eq!((room.writable, room.visible), (vec!["/usr".to_owned()], vec!["/opt/muster".to_owned()]));
        assert_eq!(std::fs::read_to_string(top.path().join("room/disk")).unwrap(), "5");
        let gang = isolated(Task { is_gang: true, ..task(top.path()) });
        assert!(!gang.room.unwrap().is_offline);
        assert_eq!(isolated(Task { has_mps: true, ..task(top.path()) }).room, None);
    }
}
