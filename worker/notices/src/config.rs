//! The section `[notice]`: the sources of preemption notices for a worker's machine.

use crate::http::{Endpoint, EndpointError};
use muster_model::values::duration::Millis;
use muster_model::workers::notice::NoticeSource;
use serde::de::{Error, IntoDeserializer};
use serde::{Deserialize, Deserializer};
use std::path::{Path, PathBuf};

/// Placeholder for the worker's name in endpoints and paths. With it, workers with the same
/// configuration can have separate ones.
const WORKER: &str = "{worker}";
/// The sources that an error offers. [`NoticeSource`] also has `operator`, for `muster worker
/// notice`.
const WATCHED: &[&str] = &["aws", "gcp", "azure", "systemd", "file", "sigterm"];
/// The notice that AWS gives before it reclaims an instance.
pub(crate) const AWS_NOTICE: Millis = Millis::from_secs(120);
/// The minimum notice that Azure gives before it reclaims a machine.
const AZURE_NOTICE: Millis = Millis::from_secs(30);
/// The maximum time that Google Cloud gives a preempted machine for its shutdown.
pub(crate) const GCP_SHUTDOWN: Millis = Millis::from_secs(30);

/// The sources of preemption notices.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NoticeConfig {
    /// Any of `aws gcp azure systemd file sigterm`. Empty to disable notices. Default: detected
    /// from the machine.
    #[serde(deserialize_with = "sources")]
    pub sources: Option<Vec<NoticeSource>>,
    /// Default: `http://169.254.169.254`. `{worker}` in this and the other endpoints is replaced by
    /// the worker's name.
    pub aws_endpoint: String,
    /// Default: `http://metadata.google.internal`.
    pub gcp_endpoint: String,
    /// Default: `http://169.254.169.254`.
    pub azure_endpoint: String,
    /// A file whose creation is a preemption notice. `{worker}` is replaced by the worker's name.
    pub file: Option<PathBuf>,
    /// The response to AWS's rebalance recommendation. Default: `drain`.
    pub rebalance: AdviceResponse,
    /// The time between `preempted` turning `TRUE` and the end of a GCP machine. It is longer for
    /// machines that were created with `--preemption-notice-duration`. Default: 30s.
    pub gcp_notice: Millis,
    /// The time between the announcement of a host maintenance that terminates a GCP machine and its
    /// start, if the metadata server does not publish the start. Default: 5m.
    pub gcp_maintenance_notice: Millis,
    /// The response to a pause of an Azure machine for some seconds. Default: `ignore`.
    pub azure_freeze: AdviceResponse,
    /// Approve Azure's event once all tasks on the machine are evicted. Default: true.
    pub azure_acknowledge: bool,
    /// How long logind lets tasks delay a shutdown of this machine. `None` if unknown.
    #[serde(skip)]
    pub shutdown_delay: Option<Millis>,
}

fn sources<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<NoticeSource>>, D::Error> {
    let named = Option::<Vec<Named>>::deserialize(deserializer)?;
    Ok(named.map(|all| all.into_iter().map(|Named(source)| source).collect()))
}

/// A source by its name. `operator` is accepted here, because [`NoticeConfig::validate`] explains
/// it.
struct Named(NoticeSource);

impl<'de> Deserialize<'de> for Named {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        if !WATCHED.contains(&name.as_str()) && name != NoticeSource::Operator.as_str() {
            return Err(D::Error::unknown_variant(&name, WATCHED));
        }
        NoticeSource::deserialize(name.as_str().into_deserializer()).map(Self)
    }
}

/// The response to an announcement after which the machine may continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdviceResponse {
    /// No new tasks are placed on the machine. Running tasks may finish.
    Drain,
    Ignore,
}

impl Default for NoticeConfig {
    fn default() -> Self {
        Self {
            sources: None,
            aws_endpoint: "http://169.254.169.254".into(),
            gcp_endpoint: "http://metadata.google.internal".into(),
            azure_endpoint: "http://169.254.169.254".into(),
            file: None,
            rebalance: AdviceResponse::Drain,
            gcp_notice: Millis::from_secs(30),
            // The shortest notice that Google documents for any type of machine. Most get 60 minutes.
            gcp_maintenance_notice: Millis::from_secs(300),
            azure_freeze: AdviceResponse::Ignore,
            azure_acknowledge: true,
            shutdown_delay: None,
        }
    }
}

/// Errors of the section.
#[derive(Debug, thiserror::Error)]
pub enum NoticeError {
    #[error("notice.{key} {source}")]
    Endpoint { key: &'static str, source: EndpointError },
    #[error("`operator` is not a notice source: operators call `muster worker notice`")]
    Operator,
    #[error("the notice source `file` has no file to look at")]
    NoFile,
    #[error("notice.file is set, but `file` is not among notice.sources")]
    FileUnused,
}

impl NoticeError {
    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Endpoint { .. } => "for example http://169.254.169.254",
            Self::Operator => "remove it from notice.sources, and use `muster worker drain --deadline`",
            Self::NoFile => "set `notice.file`, or give --notice-file",
            Self::FileUnused => "add `file` to notice.sources, or remove notice.file",
        }
    }
}

impl NoticeConfig {
    /// Checks the section.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), NoticeError> {
        let lists = |source| self.sources.as_ref().is_some_and(|sources| sources.contains(&source));
        if lists(NoticeSource::Operator) {
            return Err(NoticeError::Operator);
        }
        if lists(NoticeSource::File) && self.file.is_none() {
            return Err(NoticeError::NoFile);
        }
        if self.sources.is_some() && self.file.is_some() && !lists(NoticeSource::File) {
            return Err(NoticeError::FileUnused);
        }
        let endpoints = [
            ("aws_endpoint", &self.aws_endpoint),
            ("gcp_endpoint", &self.gcp_endpoint),
            ("azure_endpoint", &self.azure_endpoint),
        ];
        for (key, text) in endpoints {
            endpoint(text, "w").map_err(|source| NoticeError::Endpoint { key, source })?;
        }
        Ok(())
    }

    /// Reads how long logind lets tasks delay a shutdown, if that can shorten a notice.
    pub async fn read_shutdown_delay(&mut self) {
        let sources = crate::sources(self);
        if sources.contains(&NoticeSource::Gcp) && sources.contains(&NoticeSource::Systemd) {
            let delay = crate::systemd::shutdown_delay().await;
            self.shutdown_delay = delay.and_then(|delay| u64::try_from(delay.as_millis()).ok()).map(Millis);
        }
    }

    /// The time that tasks have after a preemption on Google Cloud. Without a longer notice, the
    /// machine begins to shut down at the same moment, and logind's limit applies.
    fn gcp_time(&self) -> Millis {
        let limit = self.shutdown_delay.filter(|_| self.gcp_notice <= GCP_SHUTDOWN);
        limit.map_or(self.gcp_notice, |limit| limit.min(self.gcp_notice))
    }

    /// The shortest notice that these sources guarantee. `None` if no source guarantees one.
    #[must_use]
    pub fn shortest(&self, sources: &[NoticeSource]) -> Option<Millis> {
        let of = |source: &NoticeSource| match source {
            NoticeSource::Aws => Some(AWS_NOTICE),
            NoticeSource::Gcp => Some(self.gcp_time()),
            NoticeSource::Azure => Some(AZURE_NOTICE),
            NoticeSource::Systemd | NoticeSource::File | NoticeSource::Sigterm | NoticeSource::Operator => {
                None
            }
        };
        sources.iter().filter_map(of).min()
    }
}

/// The endpoint for this worker.
///
/// # Errors
/// The text is not a valid endpoint.
pub fn endpoint(text: &str, worker: &str) -> Result<Endpoint, EndpointError> {
    Endpoint::parse(&text.replace(WORKER, worker))
}

/// The notice file for this worker.
pub(crate) fn file(path: &Path, worker: &str) -> PathBuf {
    path.to_str().map_or_else(|| path.to_owned(), |text| text.replace(WORKER, worker).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use NoticeSource::{Aws, Azure, File, Gcp, Operator, Sigterm};

    #[test]
    fn notice_config_is_parsed_and_rejects_unknown_keys() {
        let text = "sources = [\"aws\", \"sigterm\"]\nrebalance = \"ignore\"\ngcp_notice = \"120s\"\n";
        let config: NoticeConfig = toml::from_str(text).unwrap();
        assert_eq!(config.sources, Some(vec![Aws, Sigterm]));
        assert_eq!((config.rebalance, config.gcp_notice), (AdviceResponse::Ignore, Millis(120_000)));
        assert!(config.validate().is_ok());
        assert_eq!(config.azure_freeze, AdviceResponse::Ignore);
        for unknown in ["endpoint = \"x\"", "azure_freeze = \"stop\"", "shutdown_delay = \"5s\""] {
            assert!(toml::from_str::<NoticeConfig>(unknown).is_err(), "{unknown}");
        }
        let unknown = toml::from_str::<NoticeConfig>("sources = [\"ibm\"]").unwrap_err();
        let message = unknown.message();
        assert!(message.ends_with("`aws`, `gcp`, `azure`, `systemd`, `file`, `sigterm`"), "{message}");
    }

    #[test]
    fn notice_config_errors_name_the_problem() {
        let with = |change: &dyn Fn(&mut NoticeConfig)| {
            let mut config = NoticeConfig::default();
            change(&mut config);
            config.validate().unwrap_err().to_string()
        };
        assert_eq!(
            with(&|c| c.sources = Some(vec![File])),
            "the notice source `file` has no file to look at"
        );
        assert!(with(&|c| c.sources = Some(vec![Operator])).contains("operators call"));
        let unused = with(&|c| (c.sources, c.file) = (Some(vec![Aws]), Some("/x".into())));
        assert!(unused.contains("not among"), "{unused}");
        let https = with(&|c| c.aws_endpoint = "https://h".into());
        assert_eq!(https, "notice.aws_endpoint \"https://h\" does not begin with http://");
    }

    #[test]
    fn notice_config_returns_the_shortest_notice() {
        let config = NoticeConfig::default();
        assert_eq!(config.shortest(&[Aws, Azure]), Some(Millis(30_000)));
        assert_eq!(config.shortest(&[Aws, File]), Some(Millis(120_000)));
        assert_eq!(config.shortest(&[Sigterm]), None);
        // logind ends a preempted machine earlier than Google Cloud, but not during a longer notice.
        let cut = NoticeConfig { shutdown_delay: Some(Millis(5_000)), ..config };
        assert_eq!(cut.shortest(&[Gcp]), Some(Millis(5_000)));
        let opted = NoticeConfig { gcp_notice: Millis(120_000), ..cut };
        assert_eq!(opted.shortest(&[Gcp]), Some(Millis(120_000)));
    }

    #[test]
    fn notice_config_inserts_the_worker_name_into_paths() {
        let at = endpoint("http://127.0.0.1:80/{worker}/x", "w2").unwrap();
        assert_eq!(at.to_string(), "http://127.0.0.1/w2/x");
        assert_eq!(file(Path::new("/run/{worker}.notice"), "w2"), Path::new("/run/w2.notice"));
    }
}
