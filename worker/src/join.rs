//! The worker's identity in `DIR/worker.toml`. The worker gets it when it joins the cluster for the
//! first time with a join token.

use crate::certificate;
use crate::config::WorkerConfig;
use crate::machine::host_name;
use crate::outage::Outage;
use muster_failpoint::{Point, hit};
use muster_model::values::backoff::Backoff;
use muster_proto::caller::retry_after;
use muster_proto::channel::{Bearer, ChannelError, Tls, dial};
use muster_proto::tls::{AuthorityHash, Fault, MachineKey, refresh};
use muster_proto::worker::JoinRequest;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The format version that this program writes.
const FORMAT: u32 = 1;
const FILE: &str = "worker.toml";
/// First and maximum delay between two rounds through the members while no member answers.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LAST: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The next step without a valid join token.
pub const NEW_TOKEN: &str = "create a new join token: muster worker token --token-file FILE";

/// The result of joining. The file has mode 0600, because the token allows its holder to
/// impersonate this worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    pub format: u32,
    pub name: String,
    pub token: String,
    pub cluster_id: String,
    pub members: Vec<String>,
    pub store_url: String,
}

/// Reasons why the worker has no identity.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("cannot {what} {path}: {source}")]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot read the join token {path} (--join-token-file): {source}")]
    TokenFile { path: PathBuf, source: io::Error },
    #[error("{path} (--join-token-file) is not a join token")]
    NotAJoinToken { path: PathBuf },
    #[error("{path} cannot be read: {source}")]
    Unreadable { path: PathBuf, source: toml::de::Error },
    #[error("{path} has format {found}; this version supports {FORMAT}")]
    Newer { path: PathBuf, found: u32 },
    #[error("data directory {dir} belongs to worker {is:?}, not {asked:?}")]
    OtherName { dir: PathBuf, is: String, asked: String },
    #[error("the worker has not joined a cluster yet and has no join token")]
    NoToken,
    #[error("{member} rejected the worker: {reason}")]
    Refused { member: String, reason: String, hint: String },
    /// A temporary failure: another member, or the same one later, may answer. `after`: when, if the member
    /// has said it.
    #[error("{member} cannot answer at the moment: {reason}")]
    NotNow { member: String, reason: String, after: Option<Duration> },
    #[error(transparent)]
    Channel(#[from] ChannelError),
}

impl JoinError {
    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &str {
        match self {
            Self::NoToken => {
                "create one with `muster worker token --token-file FILE`, and start the worker with \
                 --join-token-file FILE"
            }
            Self::TokenFile { .. } | Self::NotAJoinToken { .. } => {
                "`muster worker token --token-file FILE` writes a join token"
            }
            Self::Refused { hint, .. } => hint,
            Self::OtherName { .. } => "use a separate data directory for each worker",
            Self::Newer { .. } => "upgrade this program",
            Self::Channel(error) => error.hint(),
            Self::File { .. } | Self::Unreadable { .. } | Self::NotNow { .. } => "",
        }
    }
}

/// Reads the identity in `config.data_dir`, or joins through the first member that answers. Retries
/// while no member answers.
///
/// # Errors
/// [`JoinError`] if a retry cannot succeed.
pub async fn identity(config: &WorkerConfig) -> Result<Identity, JoinError> {
    if let Some(identity) = load(&config.data_dir)? {
        return match &config.name {
            Some(name) if *name != identity.name => Err(JoinError::OtherName {
                dir: config.data_dir.clone(),
                is: identity.name,
                asked: name.clone(),
            }),
            _ => Ok(identity),
        };
    }
    let name = config.name.clone().unwrap_or_else(host_name);
    let file = config.join_token_file.as_ref().ok_or(JoinError::NoToken)?;
    let token = std::fs::read_to_string(file)
        .map_err(|source| JoinError::TokenFile { path: file.clone(), source })?;
    // Another token names no CA, so each connection would fail before a member could reject it.
    if !token.trim().starts_with("mj.") {
        return Err(JoinError::NotAJoinToken { path: file.clone() });
    }
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LAST);
    let mut outage = Outage::default();
    loop {
        for member in &config.join {
            match ask(member, config, &name, token.trim()).await {
                Ok(identity) => {
                    save(&config.data_dir, &identity)?;
                    tracing::info!(%member, name, cluster = identity.cluster_id, "joined");
                    return Ok(identity);
                }
                Err(
                    error @ (JoinError::Channel(ChannelError::Unreachable { .. } | ChannelError::Tls { .. })
                    | JoinError::NotNow { .. }),
                ) => {
                    if let JoinError::NotNow { after: Some(after), .. } = &error {
                        backoff.raise_to(*after);
                    }
                    if outage.is_news(member, &error) {
                        let hint = Some(error.hint()).filter(|hint| !hint.is_empty());
                        tracing::warn!(hint, "cannot join the cluster yet; retrying: {error}");
                    }
                }
                Err(error) => return Err(error),
            }
        }
        let spread = rand::rng().random_range(0.5..1.5);
        tokio::time::sleep(backoff.next_pause().mul_f64(spread)).await;
    }
}

/// Whether the worker with this data directory has joined a cluster.
#[must_use]
pub fn has_joined(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Writes the identity again after the members have changed.
///
/// # Errors
/// Errors of the file system.
pub fn save(dir: &Path, identity: &Identity) -> Result<(), JoinError> {
    let path = dir.join(FILE);
    let text = toml::to_string(identity).unwrap_or_default();
    let next = dir.join(format!("{FILE}.next"));
    let write = || -> io::Result<()> {
        hit(Point::IdentityWrite)?;
        let mut options = std::fs::OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&next)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        hit(Point::IdentityWritten)?;
        std::fs::rename(&next, &path)
    };
    write().map_err(failed("write", &path))
}

fn load(dir: &Path) -> Result<Option<Identity>, JoinError> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let path = dir.join(FILE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", &path)(error)),
    };
    let unreadable = |source| JoinError::Unreadable { path: path.clone(), source };
    let found = toml::from_str::<Format>(&text).map_err(unreadable)?.format;
    if found > FORMAT {
        return Err(JoinError::Newer { path, found });
    }
    toml::from_str(&text).map(Some).map_err(unreadable)
}

async fn ask(member: &str, config: &WorkerConfig, name: &str, token: &str) -> Result<Identity, JoinError> {
    let all = certificate::all_tls(config.tls.as_ref(), &config.data_dir);
    let tls = Tls { joins: authority_in(token), ..all.clone() };
    let channel = dial(member, Some(&tls)).await?;
    let mut client = WorkerApiClient::with_interceptor(channel, Bearer::new(token));
    // Without the boot ID, the member does not look for another machine with this name.
    let boot = crate::shim::boot_id().unwrap_or_default();
    let key = MachineKey::generate().map_err(failed("create a key for", &config.data_dir))?;
    let (public_key, pool) = (key.public().to_vec().into(), config.pool.clone());
    let call = client.join(JoinRequest { name: name.to_owned(), boot, public_key, pool });
    let reply = match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) if is_passing(&status) => {
            return Err(match Fault::behind(&status) {
                Some(fault) => ChannelError::Tls { address: member.to_owned(), fault }.into(),
                None => unanswered(member, &status),
            });
        }
        Ok(Err(status)) => {
            return Err(JoinError::Refused {
                member: member.to_owned(),
                reason: status.message().to_owned(),
                hint: hint_of(&status),
            });
        }
        Err(_) => return Err(unanswered(member, &tonic::Status::deadline_exceeded("no answer in 10 s"))),
    };
    if !reply.certificate.is_empty() {
        let file = certificate::file(&config.data_dir);
        key.store(&file, &reply.certificate).map_err(failed("write", &file))?;
        // The daemon may have read its certificates before this file existed.
        if let Err(error) = refresh(&all) {
            tracing::warn!(hint = error.hint(), "cannot use the certificate of this worker yet: {error}");
        }
    }
    muster_isolation::default::record(&config.data_dir).map_err(failed("write to", &config.data_dir))?;
    if reply.store_marked {
        muster_store::expect_marker(&config.data_dir).map_err(failed("write to", &config.data_dir))?;
    }
    Ok(Identity {
        format: FORMAT,
        name: name.to_owned(),
        token: reply.token,
        cluster_id: reply.cluster_id,
        members: reply.members,
        store_url: reply.store_url,
    })
}

/// The CA of the cluster in a join token. It begins a part with `c`. `None` if the cluster has no CA.
#[must_use]
pub fn authority_in(token: &str) -> Option<AuthorityHash> {
    token.strip_prefix("mj.")?.split('.').find_map(|part| AuthorityHash::parse(part.strip_prefix('c')?))
}

/// The next step after a rejection. The member's own hint for an invalid token is for users.
fn hint_of(status: &tonic::Status) -> String {
    let hint = status.metadata().get("muster-hint").and_then(|hint| hint.to_str().ok());
    let hint = hint.filter(|_| status.code() != tonic::Code::Unauthenticated);
    hint.unwrap_or(NEW_TOKEN).to_owned()
}

/// Whether a retry with another member, or later, may succeed: there may be no leader yet, or the
/// member may be shutting down.
fn is_passing(status: &tonic::Status) -> bool {
    use tonic::Code::{
        Aborted, Cancelled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable, Unknown,
    };
    matches!(
        status.code(),
        Aborted | Cancelled | DeadlineExceeded | Internal | ResourceExhausted | Unavailable | Unknown
    )
}

fn unanswered(member: &str, status: &tonic::Status) -> JoinError {
    let (reason, after) = (status.message().to_owned(), retry_after(status));
    JoinError::NotNow { member: member.to_owned(), reason, after }
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> JoinError {
    let path = path.to_owned();
    move |source| JoinError::File { what, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn join_token_names_the_authority_of_the_cluster() {
        let hash = AuthorityHash::of(b"ca");
        assert_eq!(authority_in(&format!("mj.c0ffee.r2.c{hash}.w.1800000000.5a")), Some(hash));
        assert_eq!(authority_in("mj.c0ffee.1800000000.5a"), None);
    }

    #[tokio::test]
    async fn worker_identity_is_private_and_bound_to_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let identity_of = |name: Option<&str>| {
            let mut config = WorkerConfig { data_dir: dir.path().to_owned(), ..WorkerConfig::default() };
            config.name = name.map(str::to_owned);
            async move { identity(&config).await }
        };
        assert!(matches!(identity_of(Some("w1")).await, Err(JoinError::NoToken)));
        let missing = WorkerConfig {
            data_dir: dir.path().to_owned(),
            join_token_file: Some("no/such-file".into()),
            ..WorkerConfig::default()
        };
        let error = identity(&missing).await.unwrap_err().to_string();
        assert!(
            error.starts_with("cannot read the join token no/such-file (--join-token-file): "),
            "{error}"
        );
        let kept = Identity {
            format: FORMAT,
            name: "w1".into(),
            token: "t".into(),
            cluster_id: "c".into(),
            members: vec!["h:1".into()],
            store_url: "file:///s".into(),
        };
        save(dir.path(), &kept).unwrap();
        let mode = std::fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(identity_of(None).await.unwrap(), kept);
        assert!(matches!(identity_of(Some("w2")).await, Err(JoinError::OtherName { .. })));
        save(dir.path(), &Identity { format: FORMAT + 1, ..kept }).unwrap();
        assert!(matches!(identity_of(None).await, Err(JoinError::Newer { .. })));
    }

    #[tokio::test]
    async fn join_with_the_token_of_a_user_fails_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        std::fs::write(&file, "mt.ann.4f9a2c1e07.00\n").unwrap();
        let config = WorkerConfig {
            data_dir: dir.path().to_owned(),
            join: vec!["no address".to_owned()],
            join_token_file: Some(file),
            ..WorkerConfig::default()
        };
        assert!(matches!(identity(&config).await, Err(JoinError::NotAJoinToken { .. })));
    }
}
