//! The identity of the cloud instance: its ID, image and zone as labels, so that an autoscaler can
//! match a worker to an instance of its pool.
//!
//! The worker asks the cloud's metadata service at startup. Without an answer it starts anyway,
//! and asks again in the background. In a Slurm job, the job's ID
//! identifies the instance. The labels are stored until the machine reboots, so a restarted agent
//! has the same labels immediately, even if the service does not answer. Out of scope: machines
//! whose operator has set all these labels, and clouds that are not notice sources
//! (`notice.sources`).

use crate::config::WorkerConfig;
use muster_host::replace::replace;
use muster_model::values::backoff::Backoff;
use muster_model::workers::notice::NoticeSource;
use muster_model::workers::worker::{IMAGE_LABEL, INSTANCE_LABEL};
use muster_notices::config::endpoint;
use muster_notices::detect::sources;
use muster_notices::{Facts, aws, azure, gcp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The label for the machine's zone.
pub const ZONE_LABEL: &str = "zone";
/// Timeout for all answers of a cloud together. The service runs on the machine's own host and
/// answers within milliseconds, and a restarted agent must renew leases of 10 s.
const SAY_LIMIT: Duration = Duration::from_secs(3);
/// The same timeout for later requests, which delay nothing.
const LATE_LIMIT: Duration = Duration::from_secs(20);
/// First and longest pause before the service is asked again. It doubles after each failure.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum length of a label's value from a service. The longest values are IDs of Azure images.
const VALUE_MAX: usize = 512;
/// Name of the file in the data directory.
const FILE: &str = "machine.toml";
/// The environment variable that contains the ID of a Slurm job.
const SLURM_JOB: &str = "SLURM_JOB_ID";

/// Reasons why a cloud did not return the identity.
#[derive(Debug, thiserror::Error)]
enum WhichError {
    #[error(transparent)]
    Aws(#[from] aws::AwsError),
    #[error(transparent)]
    Gcp(#[from] gcp::GcpError),
    #[error(transparent)]
    Azure(#[from] azure::AzureError),
    #[error(transparent)]
    Endpoint(#[from] muster_notices::http::EndpointError),
    #[error("no answer within {0:?}")]
    Time(Duration),
    #[error("invalid instance ID {0:?}")]
    NoId(String),
}

/// The sources of the identity.
#[derive(Debug, Clone)]
pub struct Which {
    clouds: Vec<NoticeSource>,
    config: WorkerConfig,
    worker: String,
    /// The boot ID. Stored labels of another boot are ignored.
    boot: String,
    slurm_job: Option<String>,
}

/// The content of the file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Kept {
    boot: String,
    labels: BTreeMap<String, String>,
}

impl Which {
    /// Creates the value from this process's environment. Sends no requests.
    #[must_use]
    pub fn here(config: &WorkerConfig, worker: &str, boot: &str) -> Self {
        Self::with(config, worker, boot, std::env::var(SLURM_JOB).ok())
    }

    /// Creates the value with this Slurm job instead of the one in the environment.
    #[must_use]
    pub fn with(config: &WorkerConfig, worker: &str, boot: &str, slurm_job: Option<String>) -> Self {
        let is_cloud = |source: &NoticeSource| {
            matches!(source, NoticeSource::Aws | NoticeSource::Gcp | NoticeSource::Azure)
        };
        let clouds = sources(&config.notice).into_iter().filter(is_cloud).collect();
        let (worker, boot) = (worker.to_owned(), boot.to_owned());
        Self { clouds, config: config.clone(), worker, boot, slurm_job }
    }

    /// Returns the labels. If no source answers, returns none and logs a warning.
    pub async fn labels(self) -> BTreeMap<String, String> {
        let given = &self.config.labels;
        if [INSTANCE_LABEL, IMAGE_LABEL, ZONE_LABEL].iter().all(|label| given.contains_key(*label)) {
            return BTreeMap::new();
        }
        if self.clouds.is_empty() {
            let job = self.slurm_job.as_deref().and_then(fit);
            return job.map(|job| (INSTANCE_LABEL.to_owned(), job)).into_iter().collect();
        }
        let file = self.config.data_dir.join(FILE);
        if let Some(kept) = read(&file).filter(|kept| kept.boot == self.boot) {
            return kept.labels;
        }
        // If several clouds are configured, for an image that is used in more than one, only the
        // machine's own cloud answers.
        for cloud in &self.clouds {
            match self.asked(*cloud, SAY_LIMIT).await {
                Ok(labels) => return labels,
                Err(error) => tracing::warn!(
                    cloud = cloud.as_str(),
                    %error,
                    "cannot read the instance ID; drivers cannot terminate this machine until the service \
                     answers, or the label `{INSTANCE_LABEL}` is set"
                ),
            }
        }
        BTreeMap::new()
    }

    /// Asks until a cloud answers. Outside of a cloud, returns no labels at once.
    pub async fn late_labels(self) -> BTreeMap<String, String> {
        if self.clouds.is_empty() {
            return BTreeMap::new();
        }
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        loop {
            sleep(backoff.next_pause()).await;
            for cloud in &self.clouds {
                match self.asked(*cloud, LATE_LIMIT).await {
                    Ok(labels) => return labels,
                    Err(error) => tracing::debug!(cloud = cloud.as_str(), %error, "still no instance ID"),
                }
            }
        }
    }

    /// Asks one cloud, and stores its answer.
    async fn asked(
        &self,
        cloud: NoticeSource,
        limit: Duration,
    ) -> Result<BTreeMap<String, String>, WhichError> {
        let Facts { instance_id, image, zone } =
            timeout(limit, self.facts(cloud, limit)).await.map_err(|_| WhichError::Time(limit))??;
        let id =
            fit(&instance_id).ok_or_else(|| WhichError::NoId(muster_notices::merge::words(&instance_id)))?;
        let others = [(IMAGE_LABEL, image), (ZONE_LABEL, zone)];
        let others = others.into_iter().filter_map(|(label, value)| Some((label, fit(&value?)?)));
        let all = others.chain([(INSTANCE_LABEL, id)]);
        let labels: BTreeMap<String, String> = all.map(|(label, value)| (label.to_owned(), value)).collect();
        tracing::info!(
            cloud = cloud.as_str(),
            ?labels,
            "instance labels read from the cloud's metadata service"
        );
        keep(&self.config.data_dir.join(FILE), &Kept { boot: self.boot.clone(), labels: labels.clone() });
        Ok(labels)
    }

    async fn facts(&self, cloud: NoticeSource, limit: Duration) -> Result<Facts, WhichError> {
        let config = &self.config.notice;
        let at = |text: &str| endpoint(text, &self.worker);
        Ok(match cloud {
            NoticeSource::Gcp => gcp::facts(&at(&config.gcp_endpoint)?, limit).await?,
            NoticeSource::Azure => azure::facts(&at(&config.azure_endpoint)?, limit).await?,
            _ => aws::facts(at(&config.aws_endpoint)?, limit).await?,
        })
    }
}

/// A valid label value. `None` if the value is empty, too long, or contains white space or control
/// characters.
fn fit(value: &str) -> Option<String> {
    let is_word = (1..=VALUE_MAX).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic());
    is_word.then(|| value.to_owned())
}

/// Reads the file. `None` if it is incomplete or has another format. The metadata service is then
/// asked again.
fn read(file: &Path) -> Option<Kept> {
    toml::from_str(&std::fs::read_to_string(file).ok()?).ok()
}

/// Writes the file. After a failure, the next start asks the metadata service again.
fn keep(file: &Path, kept: &Kept) {
    if let Err(error) = replace(file, toml::to_string(kept).unwrap_or_default()) {
        tracing::warn!(file = %file.display(), %error,
            "cannot save the instance labels; the next start reads them again");
    }
}
