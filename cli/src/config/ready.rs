//! What `--check-config` reports about valid settings with which a start on this machine would
//! fail, such as a port that another program uses, or a data directory that belongs to no cluster
//! yet. These are warnings, because configurations are also checked before they are copied to their
//! machine, and before their join token is created. The exit code therefore only tells whether the
//! settings are valid.

use crate::daemon_failure::{member_failure, worker_failure};
use crate::data_dir::{MEMBER_LOCK, holder, may_write};
use muster_client::failure::Failure;
use muster_client::output;
use muster_coordinator::{CoordinatorConfig, StartError};
use muster_node::membership::removal::was_removed;
use muster_proto::tls::date;
use muster_security::expiry_of_join_token;
use muster_storage::MemberFile;
use muster_worker::join::{Identity, JoinError, NEW_TOKEN};
use muster_worker::{WorkerConfig, WorkerError, removal};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Prints the result of the check of valid settings.
pub fn report(obstacles: &[Failure]) {
    if obstacles.is_empty() {
        output::talk("the configuration is valid");
        return;
    }
    for Failure { message, hint, .. } in obstacles {
        output::talk(&format!("warning: {message}"));
        if let Some(hint) = hint {
            output::talk(&format!("hint: {hint}"));
        }
    }
    output::talk("the settings are valid (exit code 0), but a start on this machine would fail now");
}

/// Why a member would not start. `fetches_token`: it requests the join token itself.
#[must_use]
pub fn of_member(config: &CoordinatorConfig, fetches_token: bool) -> Vec<Failure> {
    let dir = &config.data_dir;
    if was_removed(dir)
        && let Ok(Some(MemberFile { member, cluster, .. })) = MemberFile::read(dir)
    {
        return vec![member_failure(StartError::Removed { dir: dir.clone(), member, cluster })];
    }
    let knows_cluster = config.bootstrap || fetches_token || may_exist(&dir.join("member.toml"));
    let cluster = match &config.join_token_file {
        _ if knows_cluster => None,
        _ if config.join.is_empty() => Some(member_failure(StartError::Fresh(dir.clone()))),
        Some(file) => token_fault(file, "`muster cluster add ADDRESS` creates the file"),
        None => None,
    };
    cluster.into_iter().chain(read_only(dir)).chain(port(config)).collect()
}

/// The warning if `advertise` is a wildcard address. The member starts, but other machines cannot
/// reach it.
#[must_use]
pub fn advertise_warning(config: &CoordinatorConfig) -> Option<String> {
    let address: SocketAddr = config.advertise.as_deref()?.parse().ok()?;
    address.ip().is_unspecified().then(|| {
        format!(
            "advertise is {address}, which other machines cannot reach; set it to an address of this machine"
        )
    })
}

/// Why a worker would not start.
#[must_use]
pub fn of_worker(config: &WorkerConfig) -> Vec<Failure> {
    let dir = &config.data_dir;
    // Without access to the directory, the reason is unknown.
    let is_removed = dir.join("removed").try_exists().unwrap_or(false);
    if let Some(reason) = removal::recorded(dir).filter(|_| is_removed) {
        return vec![worker_failure(WorkerError::Removed { dir: dir.clone(), reason })];
    }
    let cluster = match (may_exist(&dir.join("worker.toml")), &config.join_token_file) {
        (true, _) => other_name(config).map(failure),
        (false, None) => Some(failure(JoinError::NoToken)),
        (false, Some(file)) => token_fault(file, NEW_TOKEN),
    };
    cluster.into_iter().chain(read_only(dir)).collect()
}

fn failure(error: JoinError) -> Failure {
    Failure::new("NO_START", error.to_string()).hint(error.hint())
}

/// The error if the data directory is that of a worker with another name.
fn other_name(config: &WorkerConfig) -> Option<JoinError> {
    let asked = config.name.clone()?;
    let text = std::fs::read_to_string(config.data_dir.join("worker.toml")).ok()?;
    let is = toml::from_str::<Identity>(&text).ok()?.name;
    (is != asked).then(|| JoinError::OtherName { dir: config.data_dir.clone(), is, asked })
}

/// Why a daemon cannot join with the token in this file. `hint` creates a new one.
fn token_fault(file: &Path, hint: &str) -> Option<Failure> {
    let fault = if may_exist(file) {
        // Another user's file is read by the daemon of that user.
        let token = std::fs::read_to_string(file).ok()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        match expiry_of_join_token(token.trim()) {
            Some(end) if end < now => format!("the token in {} expired on {}", file.display(), date(end)),
            Some(_) => return None,
            None => format!("{} contains no join token", file.display()),
        }
    } else {
        format!("there is no file {}", file.display())
    };
    Some(Failure::new("NO_START", format!("join_token_file: {fault}")).hint(hint))
}

/// The failure if this user cannot use the data directory.
fn read_only(dir: &Path) -> Option<Failure> {
    let message = || format!("this user cannot write to the data directory {}", dir.display());
    let hint = "give the directory to the user of the daemon, and run the check as that user";
    (!may_write(dir)).then(|| Failure::new("NO_START", message()).hint(hint))
}

/// The failure if the member cannot listen. Its own process may already do so.
fn port(config: &CoordinatorConfig) -> Option<Failure> {
    let error = TcpListener::bind(config.listen).err()?;
    let runs = error.kind() == ErrorKind::AddrInUse && holder(&config.data_dir.join(MEMBER_LOCK)).is_some();
    (!runs).then(|| member_failure(StartError::Listen { address: config.listen, error }))
}

/// Whether the file exists, or belongs to a user whose directories this one cannot read.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_security::ClusterSecret;
    use std::path::PathBuf;

    fn messages(obstacles: Vec<Failure>) -> Vec<String> {
        obstacles.into_iter().map(|failure| failure.message).collect()
    }

    fn temporary(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("muster-ready-{name}-{}", std::process::id()))
    }

    #[test]
    fn start_of_a_new_member_needs_a_cluster() {
        let dir = temporary("member");
        let listen = "127.0.0.1:0".parse().unwrap();
        let config = CoordinatorConfig { data_dir: dir.clone(), listen, ..CoordinatorConfig::default() };
        let fresh = format!("{} does not contain a member yet", dir.display());
        assert_eq!(messages(of_member(&config, false)), [fresh]);
        let first = CoordinatorConfig { bootstrap: true, ..config.clone() };
        assert_eq!(messages(of_member(&first, false)), Vec::<String>::new());

        let token = Some(dir.join("token"));
        let joins = CoordinatorConfig { join: vec!["h:1".into()], join_token_file: token, ..config.clone() };
        let missing = format!("join_token_file: there is no file {}/token", dir.display());
        assert_eq!(messages(of_member(&joins, false)), [missing]);
        assert_eq!(messages(of_member(&joins, true)), Vec::<String>::new());

        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("member.toml"), "").unwrap();
        assert_eq!((of_member(&config, false), of_member(&joins, false)), (vec![], vec![]));
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn start_of_a_new_worker_needs_the_file_with_the_token() {
        let dir = temporary("worker");
        let without = WorkerConfig { data_dir: dir.clone(), ..WorkerConfig::default() };
        let no_token = "the worker has not joined a cluster yet and has no join token";
        assert_eq!(messages(of_worker(&without)), [no_token]);
        let hint = of_worker(&without)[0].hint.clone().unwrap();
        assert!(hint.contains("`muster worker token --token-file FILE`"), "{hint}");
        let with = WorkerConfig { join_token_file: Some("no/such-file".into()), ..without.clone() };
        assert_eq!(messages(of_worker(&with)), ["join_token_file: there is no file no/such-file"]);

        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("worker.toml"), "").unwrap();
        assert_eq!((of_worker(&without), of_worker(&with)), (vec![], vec![]));
        std::fs::write(dir.join("removed"), "w1 was removed by ann\n").unwrap();
        assert!(messages(of_worker(&with))[0].starts_with("w1 was removed by ann; its directory"));
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn advertise_of_a_wildcard_address_is_a_warning() {
        let warns = |address: &str| {
            let config =
                CoordinatorConfig { advertise: Some(address.into()), ..CoordinatorConfig::default() };
            advertise_warning(&config).is_some()
        };
        assert!(warns("0.0.0.0:7070") && warns("[::]:7070"));
        assert!(!warns("10.0.0.1:7070") && !warns("c1:7070"));
        assert_eq!(advertise_warning(&CoordinatorConfig::default()), None);
    }

    #[test]
    fn start_needs_a_current_join_token() {
        let file = temporary("token");
        let fault = |text: &str| {
            std::fs::write(&file, text).unwrap();
            token_fault(&file, "hint").map(|failure| failure.message)
        };
        let secret = ClusterSecret::generate();
        assert_eq!(fault(&secret.join_token("c", 1 << 40, None)), None);
        let path = file.display();
        let expired = format!("join_token_file: the token in {path} expired on 1970-01-01 01:00 UTC");
        assert_eq!(fault(&secret.join_token("c", 0, None)), Some(expired));
        assert_eq!(fault("x"), Some(format!("join_token_file: {path} contains no join token")));
        std::fs::remove_file(&file).unwrap();
    }

    #[test]
    fn start_of_a_member_needs_a_free_port() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = other.local_addr().unwrap();
        let config =
            CoordinatorConfig { data_dir: temporary("port"), listen, ..CoordinatorConfig::default() };
        let found = port(&config).unwrap();
        assert!(found.message.starts_with(&format!("cannot listen on {listen}: ")), "{}", found.message);
        drop(other);
        assert_eq!(port(&config), None);
    }
}
