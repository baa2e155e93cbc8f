//! The configuration of one member: a TOML file, overridden by environment variables and flags
//! (merged by the command line). It is validated before any port opens.

use muster_leader::KEEP_JOBS_MS;
use muster_model::values::duration::Millis;
use muster_model::values::name::is_name;
use muster_model::values::size::Size;
use muster_model::workers::health::XidPolicy;
use muster_model::workers::idle::IdlePolicy;
use muster_node::autoscale::pool_config::{PoolsConfig, PoolsError};
use muster_node::limits::{LimitsConfig, LimitsError};
use muster_node::notify::{LineageConfig, MlflowConfig, NotifyConfig};
use muster_node::secret_source::{SecretsConfig, SecretsConfigError};
use muster_proto::channel::Tls;
use muster_security::authority::Files;
use muster_security::oidc::{self, OidcError, ProviderConfig};
use muster_storage::disk_space;
pub use muster_store::StoreConfig;
use muster_store::limits::REMOVE_AFTER_MIN;
use muster_telemetry::traces::TracesConfig;
use serde::Deserialize;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// Milliseconds of a day.
const DAY_MS: u64 = 24 * 3_600_000;

/// Lifetimes of certificates, ms. Daemons renew them after half of it.
const CERTIFICATE_LIFE: RangeInclusive<u64> = 10_000..=90 * DAY_MS;

/// The shortest time for which finished jobs are kept.
const KEEP_JOBS_MIN: Millis = Millis::from_secs(1);

/// Default time for which entries of the audit log are kept.
const AUDIT_KEEP: Millis = Millis(365 * DAY_MS);
/// The shortest one.
const AUDIT_KEEP_MIN: Millis = Millis(DAY_MS);

/// The configuration of one member. The fields that are not skipped are the keys of
/// `[coordinator]`. The command line defines their flags and defaults.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CoordinatorConfig {
    /// The directory of the log, the state and the secrets. Created if missing.
    pub data_dir: PathBuf,
    /// The address of the only port. Users, workers and members all use it.
    #[serde(skip)]
    pub listen: SocketAddr,
    /// The key `listen`, which may contain a host name. The command line resolves it into `listen`
    /// after all settings are merged, so that only the name in effect is looked up.
    #[serde(rename = "listen")]
    pub listen_name: Option<String>,
    /// The address at which other members and workers reach this one, as `host:port`. Default:
    /// `listen`.
    pub advertise: Option<String>,
    /// Further host names and IP addresses in the member's certificate.
    pub certificate_names: Vec<String>,
    /// Creates a new cluster with this member. Ignored if the data directory already belongs to a
    /// cluster.
    pub bootstrap: bool,
    /// Addresses of members of the cluster to join, each as `host:port`. Ignored if the data
    /// directory has already joined.
    pub join: Vec<String>,
    /// The file with the join token for `join`.
    pub join_token_file: Option<PathBuf>,
    /// With `join`: the ID of the member to replace. It is removed in the same change that makes
    /// this member a voter.
    pub replace: Option<u64>,
    /// The object store for blobs, artifacts, checkpoints and logs. All members and workers must be
    /// able to reach it. On loopback, all members share the machine, so the default is
    /// `DATA_DIR/store` of the first member. Beyond loopback, it is required.
    #[serde(skip)]
    pub store: StoreConfig,
    /// Reserved disk space in bytes, for operations that must work on a full disk. At most 1/16 of
    /// the disk is reserved.
    pub ballast: Size,
    /// Disk usage in per cent above which new jobs are rejected.
    pub disk_full_at: u8,
    /// How long finished jobs are kept. Those that failed are kept four times as long. Each leader
    /// uses its own value, so use the same one for all members.
    pub keep_jobs: Millis,
    /// How long entries of the audit log are kept. Each leader uses its own value, so use the same one for
    /// all members.
    pub audit_keep: Millis,
    /// Whether reads of output, artifacts and secrets are recorded. Use the same value for all members.
    #[serde(skip)]
    pub audit_reads: bool,
    /// Origins of pages that may call the REST API from a browser, such as `https://ui.example`, or
    /// `*`.
    pub cors_origins: Vec<String>,
    /// Whether the cluster is for tests, so that `muster drill` needs no confirmation. Use the same
    /// value for all members.
    #[serde(skip)]
    pub staging: bool,
    /// Whether the leader writes a backup into the store each day. Only `muster dev` does not, because its store is
    /// lost with its member.
    #[serde(skip)]
    pub backs_up: bool,
    /// Whether a job can create its queue; if unset, until there is a budget or a quota. Use the same value for all members.
    #[serde(skip)]
    pub creates_queues: Option<bool>,
    /// Certificates of the operator. Without them, the member uses those that the cluster issues.
    #[serde(skip)]
    pub tls: Option<Tls>,
    /// Lifetime of the certificates that this member issues. Use the same value for all members.
    pub certificate_life: Millis,
    /// Device events that quarantine a device. Each leader uses its own policy, so use the same one
    /// for all members.
    #[serde(skip)]
    pub health: XidPolicy,
    /// What happens to attempts whose GPUs are idle. `None` to do nothing. Use the same value for
    /// all members.
    #[serde(skip)]
    pub idle: Option<IdlePolicy>,
    /// The pools that are scaled automatically. Each leader uses its own configuration, so use the
    /// same one for all members.
    #[serde(skip)]
    pub pools: PoolsConfig,
    /// The identity providers with which users log in. Use the same ones for all members.
    #[serde(skip)]
    pub oidc: Vec<ProviderConfig>,
    /// Where traces of jobs are sent. Each leader uses its own configuration, so use the same one for
    /// all members.
    #[serde(skip)]
    pub traces: TracesConfig,
    /// Limits for the calls and connections of clients.
    #[serde(skip)]
    pub limits: LimitsConfig,
    /// The program that prints secrets which the cluster does not store. Use the same one for all members.
    #[serde(skip)]
    pub secrets: SecretsConfig,
    /// How notifications are sent.
    #[serde(skip)]
    pub notify: NotifyConfig,
    /// Where OpenLineage events are sent.
    #[serde(skip)]
    pub lineage: LineageConfig,
    /// Where indices get their runs.
    #[serde(skip)]
    pub mlflow: MlflowConfig,
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::new(),
            listen: SocketAddr::from(([127, 0, 0, 1], 7070)),
            listen_name: None,
            advertise: None,
            certificate_names: Vec::new(),
            bootstrap: false,
            join: Vec::new(),
            join_token_file: None,
            replace: None,
            store: StoreConfig::default(),
            ballast: Size(disk_space::BALLAST),
            disk_full_at: disk_space::FULL_AT,
            keep_jobs: Millis(KEEP_JOBS_MS),
            audit_keep: AUDIT_KEEP,
            audit_reads: false,
            cors_origins: Vec::new(),
            staging: false,
            backs_up: true,
            creates_queues: None,
            tls: None,
            certificate_life: Millis(DAY_MS),
            health: XidPolicy::default(),
            idle: None,
            pools: PoolsConfig::default(),
            oidc: Vec::new(),
            traces: TracesConfig::default(),
            limits: LimitsConfig::default(),
            secrets: SecretsConfig::default(),
            notify: NotifyConfig::default(),
            lineage: LineageConfig::default(),
            mlflow: MlflowConfig::default(),
        }
    }
}

/// Why a configuration is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Pools(#[from] PoolsError),
    #[error(transparent)]
    Oidc(#[from] OidcError),
    #[error("{0:?} is not an address; write host:port")]
    BadAddress(String),
    #[error("advertise is {0}, which is not a reachable address")]
    UnspecifiedAdvertise(String),
    #[error("disk_full_at is {0}; it must be a percentage from 1 to 100")]
    BadFullAt(u8),
    #[error("keep_jobs is {0}; finished jobs are kept for at least 1 s")]
    ShortKeepJobs(Millis),
    #[error("audit_keep is {0}; entries of the audit log are kept for at least 1 d")]
    ShortAuditKeep(Millis),
    #[error("cors_origins has {0:?}, which is not the origin of a page")]
    BadOrigin(String),
    #[error("certificate_names has {0:?}, which is neither a host name nor an IP address")]
    BadCertificateName(String),
    #[error("bootstrap and join cannot be used together: a member either creates a cluster or joins one")]
    BootstrapAndJoin,
    #[error("join requires join_token_file")]
    JoinWithoutToken,
    #[error("replace requires join: only a joining member can replace another one")]
    ReplaceWithoutJoin,
    #[error(
        "store.url is required when listening on {0}, because workers and members on other machines must \
        reach the store"
    )]
    NoStore(SocketAddr),
    #[error("{0}")]
    BadStore(String),
    #[error("{0}")]
    BadNotify(String),
    #[error("store.keep is {0} days; it must be at least 14 days")]
    ShortKeep(u64),
    #[error("traces.endpoint is {0:?}, which is not a URL")]
    BadTraces(String),
    #[error("certificate_life is {0}; it must be between 10 s and 90 days")]
    BadCertificateLife(Millis),
    #[error(transparent)]
    Limits(#[from] LimitsError),
    #[error(transparent)]
    Secrets(#[from] SecretsConfigError),
}

impl ConfigError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Pools(error) => error.hint(),
            Self::Oidc(error) => error.hint(),
            Self::BadAddress(_) => "for example 127.0.0.1:7070",
            Self::UnspecifiedAdvertise(_) => {
                "set advertise to an address of this machine that the others can reach"
            }
            Self::BadFullAt(_) => "write a number from 1 to 100, for example 95",
            Self::ShortKeepJobs(_) => "write a longer time, for example 7d",
            Self::ShortAuditKeep(_) => "write a longer time, for example 365d",
            Self::BadCertificateName(_) => "write it without scheme and port, as in muster.example.org",
            Self::BadOrigin(_) => "write scheme, host and port without a path, as in https://ui.example:8443",
            Self::BootstrapAndJoin => {
                "use bootstrap for the first member of a cluster and join for all others"
            }
            Self::JoinWithoutToken => {
                "create a token with `muster cluster add ADDRESS`, and set join_token_file to its file"
            }
            Self::ReplaceWithoutJoin => "add the address of a member to join: --join HOST:PORT",
            Self::BadStore(_) => "set store.url to a valid URL that all machines can reach",
            Self::NoStore(_) => {
                "set store.url to a location that all machines can reach: file:///shared/directory, \
                s3://bucket/prefix, gs://bucket/prefix or az://container/prefix"
            }
            Self::BadNotify(_) => {
                "correct the setting; `muster coordinator --print-config` describes all of them"
            }
            Self::BadTraces(_) => "write the address of an OTLP collector, as in http://collector:4318",
            Self::ShortKeep(_) => "write an age such as 90d, or remove the setting to keep everything",
            Self::BadCertificateLife(_) => "write another time, for example 24h",
            Self::Limits(_) => "write a higher value, or remove the setting to use its default",
            Self::Secrets(_) => {
                "for example command = [\"/usr/local/bin/read-secret\"] and timeout = \"10s\""
            }
        }
    }
}

/// Whether a browser could send this text in the header `Origin`.
fn is_origin(text: &str) -> bool {
    let host = ["https://", "http://"].iter().find_map(|scheme| text.strip_prefix(scheme));
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    text == "*" || host.is_some_and(|host| !host.is_empty() && host.bytes().all(is_plain))
}

impl CoordinatorConfig {
    /// The address at which others reach this member.
    #[must_use]
    pub fn address(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// The certificates for all connections: those of the operator, and the one that the cluster
    /// issues.
    #[must_use]
    pub fn all_tls(&self) -> Tls {
        let dir = std::path::absolute(&self.data_dir).unwrap_or_else(|_| self.data_dir.clone());
        Tls { machine: Some(Files::new(&dir).machine()), ..self.tls.clone().unwrap_or_default() }
    }

    /// Whether the port accepts TLS. Otherwise, only processes on this machine can reach it.
    #[must_use]
    pub fn serves_tls(&self) -> bool {
        let accepts_clear = self.tls.as_ref().is_none_or(Tls::is_clear_on_loopback);
        !(accepts_clear && self.listen.ip().is_loopback())
    }

    /// Checks everything that can be checked without the disk or the network.
    ///
    /// # Errors
    /// The first error found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.faults().into_iter().next().map_or(Ok(()), Err)
    }

    /// All errors that can be found without the disk or the network.
    #[must_use]
    pub fn faults(&self) -> Vec<ConfigError> {
        let mut faults = Vec::new();
        for address in self.join.iter().chain(&self.advertise) {
            let sound = address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            if !sound {
                faults.push(ConfigError::BadAddress(address.clone()));
            }
        }
        if !(1..=100).contains(&self.disk_full_at) {
            faults.push(ConfigError::BadFullAt(self.disk_full_at));
        }
        if self.keep_jobs < KEEP_JOBS_MIN {
            faults.push(ConfigError::ShortKeepJobs(self.keep_jobs));
        }
        if self.audit_keep < AUDIT_KEEP_MIN {
            faults.push(ConfigError::ShortAuditKeep(self.audit_keep));
        }
        faults.extend(
            self.cors_origins.iter().filter(|origin| !is_origin(origin)).cloned().map(ConfigError::BadOrigin),
        );
        let is_host = |name: &str| name.parse::<std::net::IpAddr>().is_ok() || name.split('.').all(is_name);
        let invalid = self.certificate_names.iter().filter(|name| !is_host(name));
        faults.extend(invalid.cloned().map(ConfigError::BadCertificateName));
        if !CERTIFICATE_LIFE.contains(&self.certificate_life.0) {
            faults.push(ConfigError::BadCertificateLife(self.certificate_life));
        }
        if self.bootstrap && !self.join.is_empty() {
            faults.push(ConfigError::BootstrapAndJoin);
        }
        if self.replace.is_some() && self.join.is_empty() {
            faults.push(ConfigError::ReplaceWithoutJoin);
        }
        if !self.join.is_empty() && self.join_token_file.is_none() {
            faults.push(ConfigError::JoinWithoutToken);
        }
        if !self.traces.is_valid() {
            faults.extend(self.traces.endpoint.clone().map(ConfigError::BadTraces));
        }
        faults.extend(self.limits.faults().map(ConfigError::Limits));
        faults.extend(
            self.notify.faults().into_iter().chain(self.lineage.faults()).map(ConfigError::BadNotify),
        );
        faults.extend(self.mlflow.fault().map(ConfigError::BadNotify));
        faults.extend(self.pools.faults().into_iter().map(ConfigError::from));
        faults.extend(self.secrets.faults().into_iter().map(ConfigError::from));
        faults.extend(oidc::faults(&self.oidc).into_iter().map(ConfigError::from));
        faults.extend(self.store.address().err().map(|error| ConfigError::BadStore(error.to_string())));
        let is_short = |keep: &Millis| Duration::from_millis(keep.0) < REMOVE_AFTER_MIN;
        faults.extend(self.store.keep.filter(is_short).map(|Millis(ms)| ConfigError::ShortKeep(ms / DAY_MS)));
        if !self.listen.ip().is_loopback() {
            if self.listen.ip().is_unspecified() && self.advertise.is_none() {
                faults.push(ConfigError::UnspecifiedAdvertise(self.listen.to_string()));
            }
            if self.store.url.is_none() && self.join.is_empty() {
                faults.push(ConfigError::NoStore(self.listen));
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_errors_are_found_before_a_port_opens() {
        let good = CoordinatorConfig { bootstrap: true, ..CoordinatorConfig::default() };
        assert_eq!(good.validate(), Ok(()));
        let everywhere: SocketAddr = "0.0.0.0:7070".parse().expect("address");
        let token = Some(PathBuf::from("t"));
        for (config, error) in [
            (CoordinatorConfig { join: vec!["h:1".into()], ..good.clone() }, ConfigError::BootstrapAndJoin),
            (CoordinatorConfig { disk_full_at: 101, ..good.clone() }, ConfigError::BadFullAt(101)),
            (
                CoordinatorConfig { keep_jobs: Millis(1), ..good.clone() },
                ConfigError::ShortKeepJobs(Millis(1)),
            ),
            (
                CoordinatorConfig { audit_keep: Millis(1), ..good.clone() },
                ConfigError::ShortAuditKeep(Millis(1)),
            ),
            (
                CoordinatorConfig { bootstrap: false, join: vec!["h:1".into()], ..good.clone() },
                ConfigError::JoinWithoutToken,
            ),
            (CoordinatorConfig { replace: Some(2), ..good.clone() }, ConfigError::ReplaceWithoutJoin),
            (
                CoordinatorConfig {
                    cors_origins: vec!["*".into(), "http://[::1]:80".into(), "https://ui.example/".into()],
                    ..good.clone()
                },
                ConfigError::BadOrigin("https://ui.example/".into()),
            ),
            (
                CoordinatorConfig {
                    certificate_names: vec!["::1".into(), "a.b".into(), "a:1".into()],
                    ..good.clone()
                },
                ConfigError::BadCertificateName("a:1".into()),
            ),
            (
                CoordinatorConfig {
                    bootstrap: false,
                    join: vec!["h".into()],
                    join_token_file: token,
                    ..good.clone()
                },
                ConfigError::BadAddress("h".into()),
            ),
            (
                CoordinatorConfig { listen: everywhere, ..good.clone() },
                ConfigError::UnspecifiedAdvertise("0.0.0.0:7070".into()),
            ),
            (
                CoordinatorConfig { listen: everywhere, advertise: Some("a:1".into()), ..good.clone() },
                ConfigError::NoStore(everywhere),
            ),
            (
                CoordinatorConfig {
                    limits: LimitsConfig { calls: 0, ..LimitsConfig::default() },
                    ..good.clone()
                },
                LimitsError::LowLimit { key: "calls", value: 0, min: 1 }.into(),
            ),
            (
                CoordinatorConfig { certificate_life: Millis(1), ..good.clone() },
                ConfigError::BadCertificateLife(Millis(1)),
            ),
        ] {
            assert_eq!(config.validate(), Err(error));
        }
        let store = |url: &str| {
            let store = StoreConfig { url: Some(url.into()), ..StoreConfig::default() };
            CoordinatorConfig { store, ..good.clone() }.validate()
        };
        assert_eq!(store("s3://bucket/prefix"), Ok(()));
        assert!(matches!(store("ftp://host"), Err(ConfigError::BadStore(_))));
        let keep = |days: u64| {
            let store = StoreConfig { keep: Some(Millis(days * DAY_MS)), ..StoreConfig::default() };
            CoordinatorConfig { store, ..good.clone() }.validate()
        };
        assert_eq!(keep(14), Ok(()));
        assert!(keep(13).is_err_and(|error| error.to_string().starts_with("store.keep is 13 days")));
    }

    #[test]
    fn kubernetes_starts_all_members_at_once_with_the_name_of_their_service() {
        let manifest = include_str!("../../packaging/container/kubernetes.yaml");
        assert!(manifest.contains("\n  podManagementPolicy: Parallel\n"));
        assert!(manifest.contains("muster.$NAMESPACE.svc.cluster.local"));
    }
}
