//! The settings of `muster coordinator`. Pools, quotas and identity providers are only configurable in the
//! file.

use super::faults;
use super::flags::Settings;
use super::log::LogConfig;
use super::setting::{NO_FLAG, Section, list, number, pairs, switch, text};
use super::shared::{LOG, STORE, TLS};
use muster_client::failure::Failure;
use muster_coordinator::config::{ConfigError, CoordinatorConfig, StoreConfig};
use muster_model::values::duration::Millis;
use muster_model::workers::health::XidPolicy;
use muster_model::workers::idle::{IdleAction, IdlePolicy};
use muster_node::autoscale::pool_config::{AutoscaleConfig, PoolConfig, PoolsConfig, QuotaConfig};
use muster_node::limits::LimitsConfig;
use muster_node::notify::{LineageConfig, MlflowConfig, NotifyConfig};
use muster_node::secret_source::SecretsConfig;
use muster_proto::channel::Tls;
use muster_security::oidc::{self, ProviderConfig, Providers};
use muster_telemetry::traces::TracesConfig;
use serde::Deserialize;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

/// The whole configuration file.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CoordinatorFile {
    pub coordinator: CoordinatorConfig,
    pub cluster: ClusterSection,
    pub queues: QueuesSection,
    pub audit: AuditSection,
    pub store: StoreConfig,
    pub tls: Option<Tls>,
    pub log: LogConfig,
    pub traces: TracesConfig,
    pub limits: LimitsConfig,
    pub secrets: SecretsConfig,
    pub notify: NotifyConfig,
    pub lineage: LineageConfig,
    pub mlflow: MlflowConfig,
    pub health: HealthSection,
    pub idle: IdleSection,
    /// Pools that are scaled to demand.
    pub pool: Vec<PoolConfig>,
    /// Limits shared by several pools.
    pub quota: Vec<QuotaConfig>,
    /// Settings of all pools together.
    pub autoscale: AutoscaleConfig,
    /// Identity providers with which users log in.
    pub oidc: Vec<ProviderConfig>,
}

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSection {
    pub staging: bool,
}

/// Defaults of queues. Their other settings are in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct QueuesSection {
    pub create: Option<bool>,
}

/// What the audit log has besides changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditSection {
    pub reads: bool,
}

/// Handling of faulty devices.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HealthSection {
    pub xid_policy: Option<PathBuf>,
}

impl HealthSection {
    fn policy(&self) -> Result<XidPolicy, Failure> {
        let Some(path) = &self.xid_policy else { return Ok(XidPolicy::default()) };
        let text = std::fs::read_to_string(path).map_err(|error| Failure::io("read", path, &error))?;
        XidPolicy::overridden(&text).map_err(|error| {
            Failure::new("BAD_CONFIG", format!("{}: {error}", path.display()))
                .hint("a row has the fields code, class, action, returns, text, resolution and source")
        })
    }
}

/// Handling of attempts that do not use their GPUs. Off without `after`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IdleSection {
    pub after: Option<Millis>,
    pub action: IdleAction,
}

impl IdleSection {
    fn policy(&self) -> Result<Option<IdlePolicy>, Failure> {
        let Some(Millis(after_ms)) = self.after else { return Ok(None) };
        if after_ms < IDLE_AFTER_MIN_MS {
            return Err(Failure::new("BAD_CONFIG", "idle.after is less than 1 minute")
                .hint("set it to 1m or more, because tasks may load data before they use their GPUs"));
        }
        Ok(Some(IdlePolicy { after_ms, action: self.action }))
    }
}

/// Minimum of `idle.after`, ms, because the leader looks for idle attempts once a minute.
const IDLE_AFTER_MIN_MS: u64 = 60_000;

impl Settings for CoordinatorFile {
    const COMMAND: &'static str = "coordinator";
    const SECTIONS: &'static [Section] = &[
        COORDINATOR,
        CLUSTER,
        QUEUES,
        AUDIT,
        LIMITS,
        HEALTH,
        IDLE,
        AUTOSCALE,
        TRACES,
        SECRETS,
        NOTIFY,
        LINEAGE,
        MLFLOW,
        STORE,
        TLS,
        LOG,
    ];
    const TABLES: &'static str = TABLES;
}

const TABLES: &str = r#"
# Pools of workers that are scaled to demand, and limits that several pools share. Each one is a table
# of its own. Use the same pools for all members.
#[[pool]]
#name = "h100-spot"
#min = 0
#max = 64
#spot = true
#usd_per_hour = 19.8
#quota = "eu-west-1-p"
#template = { cpus = 96, memory = "1TiB", gpus = "8xH100-80GB" }
#driver = { kind = "aws-asg", group = "gpu-spot", region = "eu-west-1" }

#[[quota]]
#name = "eu-west-1-p"
#gpus = 256

# Identity providers for `muster login` and browsers, and the roles of their users. Use the same ones for
# all members.
#[[oidc]]
#name = "company"
#issuer = "https://id.example"
#client_id = "muster"
#scopes = ["openid", "email", "groups"]
#roles = [{ claims = { groups = "ml-team" }, role = "submitter" }]
"#;

const COORDINATOR: Section = Section {
    heading: None,
    settings: &[
        text("coordinator.data_dir", "--data-dir DIR")
            .example("/var/lib/muster/coordinator")
            .required()
            .help("Directory for the log, the state and the secrets; created if missing"),
        text("coordinator.listen", "--listen ADDR")
            .default("127.0.0.1:7070")
            .help("Address to listen on; addresses other than loopback use TLS"),
        text("coordinator.advertise", "--advertise ADDR")
            .example("10.0.0.1:7070")
            .default_is("the listen address")
            .help("Address at which members and workers reach this member, host:port"),
        list("coordinator.certificate_names", "--certificate-names HOST,…")
            .example("muster.example.org")
            .help("Further names and IP addresses in the member's certificate, as of a load balancer"),
        switch("coordinator.bootstrap", "--bootstrap")
            .help("Create a cluster, `DIR/join-token` and a context; no effect on existing data"),
        list("coordinator.join", "--join ADDR,…")
            .example("10.0.0.1:7070,10.0.0.2:7070")
            .help("Addresses of members of the cluster to join, separated by commas; no effect once joined"),
        text("coordinator.join_token_file", "--join-token-file FILE")
            .example("/etc/muster/join-token")
            .default_is("a token requested with the current context")
            .help("File with the join token"),
        number("coordinator.replace", "--replace ID")
            .example("2")
            .help("With --join: ID of the member to replace, reachable or not, once this one has caught up"),
        text("coordinator.ballast", "--ballast SIZE")
            .default("256MiB")
            .help("Disk space reserved for essential writes on a full disk; at most 1/16 of the disk"),
        number("coordinator.disk_full_at", "--disk-full-at N")
            .default("95")
            .help("Reject new jobs when the disk is this full, in percent"),
        text("coordinator.keep_jobs", "--keep-jobs TIME")
            .default("7d")
            .help("Time for which finished jobs are listed and can run again, four times as long after a failure; their results stay until store.keep"),
        text("coordinator.certificate_life", "--certificate-life TIME")
            .default("24h")
            .help("Lifetime of the certificates that members issue to themselves and to workers"),
        text("coordinator.audit_keep", "--audit-keep TIME")
            .default("365d")
            .help("Time for which entries of the audit log are kept"),
        list("coordinator.cors_origins", "--cors-origins URL,…")
            .example("https://ui.example")
            .help("Origins of web pages that may call the REST API from a browser, or `*` for all"),
    ],
};

const CLUSTER: Section = Section {
    heading: None,
    settings: &[switch("cluster.staging", "--staging")
        .help("Mark the cluster as a staging cluster: `muster drill` needs no confirmation")],
};

const QUEUES: Section = Section {
    heading: None,
    settings: &[switch("queues.create", NO_FLAG)
        .example("true")
        .default_is("`true` until the cluster has a budget or a quota")
        .help("Whether a job creates a queue that does not exist, unless `muster queue set` decides it")],
};

const AUDIT: Section = Section {
    heading: None,
    settings: &[switch("audit.reads", NO_FLAG)
        .help("Record who reads output, artifacts and secrets: `muster audit list --reads`")],
};

const LIMITS: Section = Section {
    heading: None,
    settings: &[
        number("limits.rate", NO_FLAG)
            .default("2000")
            .help("Calls of each user in a second, on average over some seconds"),
        number("limits.calls", NO_FLAG)
            .default("4096")
            .help("Open calls of each user, among them followed output and waiting for jobs"),
        number("limits.connections", NO_FLAG)
            .default("16384")
            .help("Open connections of clients; at most half of the files that the daemon may open"),
        text("limits.idle", NO_FLAG)
            .default("10m")
            .help("Time after which connections without calls are closed, and answers that are not read end"),
    ],
};

const HEALTH: Section = Section {
    heading: None,
    settings: &[text("health.xid_policy", "--xid-policy FILE")
        .example("/etc/muster/xid-policy.toml")
        .default_is("the built-in policy")
        .help("TOML file whose rows replace those of the built-in policy for XID errors")],
};

const IDLE: Section = Section {
    heading: None,
    settings: &[
        text("idle.after", NO_FLAG)
            .example("30m")
            .help("Time without GPU activity after which an attempt counts as idle, as in `30m`"),
        text("idle.action", NO_FLAG)
            .default("warn")
            .help("Response to an idle attempt: `warn`, `requeue` or `kill`"),
    ],
};

const AUTOSCALE: Section = Section {
    heading: None,
    settings: &[number("autoscale.max_usd_per_hour", NO_FLAG)
        .example("500.0")
        .help("Maximum total cost of all pools with known prices, in USD per hour")],
};

const TRACES: Section = Section {
    heading: None,
    settings: &[text("traces.endpoint", "--traces-endpoint URL")
        .example("http://collector:4318")
        .default_is("`OTEL_EXPORTER_OTLP_ENDPOINT`; without both, no traces are sent")
        .help("OTLP collector that gets a trace of each job, as in `http://collector:4318`")],
};

const SECRETS: Section = Section {
    heading: None,
    settings: &[
        list("secrets.command", NO_FLAG).example("/usr/local/bin/read-secret").help(
            "Program that prints the value of each secret that the cluster does not store, and its arguments",
        ),
        text("secrets.timeout", NO_FLAG).default("10s").help("Time limit of the program, at most 1m"),
    ],
};

const LINEAGE: Section = Section {
    heading: None,
    settings: &[
        text("lineage.url", NO_FLAG)
            .example("http://marquez:5000")
            .help("Service that gets OpenLineage events; without a path, at `/api/v1/lineage`"),
        text("lineage.api_key_file", NO_FLAG)
            .example("/etc/muster/lineage-key")
            .help("File with the API key of that service"),
        text("lineage.file", NO_FLAG)
            .example("/var/lib/muster/lineage.jsonl")
            .help("File to which the leader appends OpenLineage events"),
        text("lineage.namespace", NO_FLAG)
            .example("muster://prod")
            .help("Beginning of the OpenLineage namespaces; without it, `muster://` and the cluster's ID"),
    ],
};

const MLFLOW: Section = Section {
    heading: None,
    settings: &[
        text("mlflow.url", NO_FLAG)
            .example("http://mlflow:5000")
            .help("MLflow server on which each index gets a run"),
        text("mlflow.token_file", NO_FLAG)
            .example("/etc/muster/mlflow-token")
            .help("File with a bearer token or `USER:PASSWORD` for that server"),
    ],
};

const NOTIFY: Section = Section {
    heading: None,
    settings: &[
        text("notify.public_url", NO_FLAG)
            .example("https://muster.example")
            .help("URL at which people reach the cluster, for links; without it, that of the leader"),
        switch("notify.allow_loopback", NO_FLAG)
            .help("Let webhooks of users reach the loopback addresses of the members"),
        pairs("notify.programs", NO_FLAG)
            .example("kafka=/usr/local/bin/to-kafka")
            .help("Programs that get events on stdin, by the names that users write"),
        text("notify.smtp_server", NO_FLAG)
            .example("mail.example:587")
            .help("SMTP server for e-mail, as host:port"),
        text("notify.smtp_tls", NO_FLAG)
            .default("starttls")
            .help("Protection of SMTP: `starttls`, `tls` or `none`"),
        text("notify.smtp_user", NO_FLAG).example("muster").help("User at the SMTP server"),
        text("notify.smtp_password_file", NO_FLAG)
            .example("/etc/muster/smtp-password")
            .help("File with the password of that user"),
        text("notify.mail_from", NO_FLAG).example("muster@example.org").help("Address of the sender"),
    ],
};

impl CoordinatorFile {
    /// Checks the settings and returns the coordinator's configuration. `file` is the source of the
    /// pools.
    ///
    /// # Errors
    /// The configuration cannot work. All errors are returned, before any port opens.
    pub fn check(&self, file: Option<&Path>) -> Result<CoordinatorConfig, Failure> {
        let mut faults = Vec::new();
        if self.coordinator.data_dir.as_os_str().is_empty() {
            faults.push(
                Failure::new("BAD_CONFIG", "no data directory is configured")
                    .hint("set --data-dir DIR or coordinator.data_dir"),
            );
        }
        let health = self.health.policy().map_err(|fault| faults.push(fault)).unwrap_or_default();
        let idle = self.idle.policy().map_err(|fault| faults.push(fault)).unwrap_or_default();
        let mut config = CoordinatorConfig {
            store: self.store.clone(),
            staging: self.cluster.staging,
            creates_queues: self.queues.create,
            audit_reads: self.audit.reads,
            tls: self.tls.clone().filter(|tls| *tls != Tls::default()),
            health,
            idle,
            pools: PoolsConfig {
                pools: self.pool.clone(),
                quotas: self.quota.clone(),
                autoscale: self.autoscale.clone(),
            },
            oidc: self.oidc.clone(),
            traces: self.traces.clone(),
            limits: self.limits.clone(),
            secrets: self.secrets.clone(),
            notify: self.notify.clone(),
            lineage: self.lineage.clone(),
            mlflow: self.mlflow.clone(),
            ..self.coordinator.clone()
        };
        if let Some(name) = config.listen_name.take() {
            match socket(&name) {
                Ok(listen) => config.listen = listen,
                Err(fault) => faults.push(fault),
            }
        }
        faults.extend(config.faults().iter().map(|error| bad(file, error)));
        // Check now for the keys and programs that drivers need. A member without them must not
        // become leader later.
        for pool in &config.pools.pools {
            let alone = PoolsConfig { pools: vec![pool.clone()], ..PoolsConfig::default() };
            faults.extend(alone.drivers().err().map(|error| bad(file, &ConfigError::from(error))));
        }
        // The same applies to the secrets of clients. Other errors are in the list already.
        if oidc::faults(&config.oidc).is_empty() {
            let unusable = Providers::open(&config.oidc).err();
            faults.extend(unusable.map(|error| bad(file, &ConfigError::from(error))));
        }
        faults::all(faults)?;
        Ok(config)
    }
}

/// Failure for an invalid setting. It names the file for errors in pools and identity providers, which only
/// the file can contain.
fn bad(file: Option<&Path>, error: &ConfigError) -> Failure {
    let place = match (error, file) {
        (ConfigError::Pools(_) | ConfigError::Oidc(_), Some(file)) => format!("{}: ", file.display()),
        _ => String::new(),
    };
    Failure::new("BAD_CONFIG", format!("{place}{error}")).hint(error.hint())
}

/// Parses an address to listen on: host:port.
///
/// # Errors
/// The text is not such an address.
pub fn socket(text: &str) -> Result<SocketAddr, Failure> {
    text.parse().ok().or_else(|| text.to_socket_addrs().ok()?.next()).ok_or_else(|| {
        Failure::new("BAD_CONFIG", format!("`{text}` is not a valid address to listen on"))
            .hint("write host:port, for example 127.0.0.1:7070")
    })
}
