//! The calls of the members: the table with its copy on disk, and reports.

use crate::config::{Cluster, ClusterError, Rejected};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use muster_documents::services::gateway::{GatewayReportDoc, GatewayTableDoc};
use muster_proto::supervise;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The last table, in `data_dir`.
pub const TABLE_FILE: &str = "table.json";
/// Above the 30 s that a long poll may take.
const TABLE_TIMEOUT: Duration = Duration::from_secs(40);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Least time between two reports or two calls for the table.
const CALL_PAUSE: Duration = Duration::from_millis(20);
/// After a failed call, and one without news.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A member that has a leader catches up within this time. If its table stays older, the log itself has
/// gone back: the cluster was restored, or it is another one.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Decides about tables that are older than that of the gateway.
#[derive(Default)]
struct Behind {
    /// Since when the tables are older although reports succeed.
    since: Option<Instant>,
}

impl Behind {
    /// Whether the older table that has just come is to be used.
    fn accepts(&mut self, has_leader: bool, now: Instant) -> bool {
        self.since = has_leader.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now.duration_since(since) >= CATCH_UP)
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    call: BoxFuture<'_, Result<T, ClusterError>>,
) -> Result<T, ClusterError> {
    let answer = tokio::time::timeout(limit, call).await;
    answer.unwrap_or_else(|_| Err(format!("no answer within {limit:?}").into()))
}

#[derive(Clone)]
pub(crate) struct Members {
    gateway: Arc<Gateway>,
    cluster: Arc<dyn Cluster>,
    /// The ID of this run.
    pub id: String,
    started: Instant,
    /// Cancelled when the first report has succeeded or failed.
    first_report: CancellationToken,
}

impl Members {
    pub fn new(gateway: Arc<Gateway>, cluster: Arc<dyn Cluster>) -> Self {
        Self {
            gateway,
            cluster,
            id: format!("{:016x}", rand::random::<u64>()),
            started: Instant::now(),
            first_report: CancellationToken::new(),
        }
    }

    /// Installs each new table, and puts it in `current`.
    pub async fn follow(self, current: watch::Sender<Option<Arc<GatewayTableDoc>>>) {
        // A table that follows a report is confirmed at once, so a gateway that is ready accepts keys.
        let _ = tokio::time::timeout(REPORT_EVERY, self.first_report.cancelled()).await;
        let (mut behind, mut is_failing) = (Behind::default(), false);
        // 0 means no table. 1 gets an answer at once, also from a cluster whose log is shorter than ours.
        let mut after = u64::from(current.borrow().is_some());
        loop {
            // A member without a majority also answers a call that does not wait.
            let (asked, waits) = (Instant::now(), after > 1);
            let answer = within(TABLE_TIMEOUT, self.cluster.table(after)).await;
            let known = current.borrow().clone();
            // After a long poll, a pause would only delay the next change.
            let mut pause = RETRY_PAUSE.saturating_sub(asked.elapsed()).max(CALL_PAUSE);
            after = u64::from(known.is_some());
            match answer {
                Err(error) => {
                    if !is_failing {
                        tracing::warn!("cannot get the table, and going on with the last one: {error}");
                    }
                    (behind, is_failing) = (Behind::default(), true);
                    self.note_failure(&error);
                }
                Ok(table) => {
                    self.gateway.contact.lock().on_table();
                    if waits && std::mem::take(&mut is_failing) {
                        tracing::info!("reached a member again");
                    }
                    let is_older = known.as_ref().is_some_and(|known| table.version < known.version);
                    if !is_older || behind.accepts(self.has_leader(), Instant::now()) {
                        if is_older {
                            tracing::warn!("using an older table: the cluster was restored or replaced");
                        }
                        (behind, after) = (Behind::default(), table.version);
                        if known.as_deref() != Some(&table) {
                            self.gateway.install(&table);
                            current.send_replace(Some(Arc::new(table)));
                            pause = CALL_PAUSE;
                        }
                    }
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn note_failure(&self, error: &ClusterError) {
        let mut contact = self.gateway.contact.lock();
        let was_rejected = contact.is_rejected();
        contact.on_failure(error.is::<Rejected>(), Instant::now());
        if contact.is_rejected() && !was_rejected {
            tracing::error!("not ready until `token_file` has a token that the members accept: {error}");
        }
    }

    fn has_leader(&self) -> bool {
        let reported = *self.gateway.reported.lock();
        reported > self.started && reported.elapsed() < 3 * REPORT_EVERY
    }

    async fn report(&self, is_last: bool) -> Result<(), ClusterError> {
        let (table, now) = (self.gateway.table(), Instant::now());
        let usage = self.gateway.routing.batch(is_last);
        let sequence = usage.as_ref().map(|usage| usage.sequence);
        let lost_captures = table.samples.losses.lock().batch();
        let losses = lost_captures.len();
        let report = GatewayReportDoc {
            gateway: self.id.clone(),
            url: if self.gateway.is_stopping() { String::new() } else { self.gateway.url.clone() },
            version: table.version.unwrap_or(0),
            ignored_hosts: table
                .ignored_hosts
                .iter()
                .map(|(host, why)| (host.clone(), (*why).to_owned()))
                .collect(),
            services: table.services().map(|service| service.balancer.load(now)).collect(),
            usage,
            lost_captures,
        };
        within(REPORT_TIMEOUT, self.cluster.report(report)).await?;
        table.samples.losses.lock().reported(losses);
        *self.gateway.reported.lock() = Instant::now();
        self.gateway.contact.lock().on_leader(Instant::now());
        if let Some(sequence) = sequence {
            self.gateway.routing.reported(sequence);
        }
        self.report_inherited().await
    }

    /// Sends the batches of earlier runs in their names, as gateways that stop.
    async fn report_inherited(&self) -> Result<(), ClusterError> {
        loop {
            let next = self.gateway.routing.ledger.lock().inherited();
            let Some((run, usage)) = next else { return Ok(()) };
            let sequence = usage.sequence;
            let report = GatewayReportDoc { gateway: run.clone(), usage: Some(usage), ..Default::default() };
            within(REPORT_TIMEOUT, self.cluster.report(report)).await?;
            self.gateway.routing.ledger.lock().reported_inherited(&run, sequence);
        }
    }

    pub async fn keep_reporting(self) {
        let held = self.gateway.table().held.clone();
        let mut is_failing = false;
        loop {
            let result = self.report(false).await;
            self.first_report.cancel();
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!("cannot report to the leader: {error}");
            }
            is_failing = result.is_err();
            tokio::time::sleep(CALL_PAUSE).await;
            let _ = tokio::time::timeout(REPORT_EVERY - CALL_PAUSE, held.notified()).await;
        }
    }

    /// Sends the losses of captured requests that are left.
    pub async fn report_last_losses(&self) {
        let samples = self.gateway.table().samples.clone();
        while !samples.losses.lock().is_empty() {
            if let Err(error) = self.report(true).await {
                tracing::warn!(
                    "cannot report lost captures; only `data_dir` keeps them for a restart: {error}"
                );
                return;
            }
        }
    }

    /// Sends the usage that is left.
    pub async fn report_last(&self) {
        while self.gateway.routing.batch(true).is_some() {
            if let Err(error) = self.report(true).await {
                tracing::warn!("cannot report the last use; only `data_dir` keeps it for a restart: {error}");
                return;
            }
        }
    }
}

/// The table of the last run. Creates the directory.
pub(crate) fn load_table(dir: &Path) -> io::Result<Option<GatewayTableDoc>> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    Ok(load(&dir.join(TABLE_FILE)))
}

/// `None` if the file is missing or damaged.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    match fs::read(path).and_then(|text| serde_json::from_slice(&text).map_err(io::Error::from)) {
        Ok(value) => return Some(value),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!("ignoring {}: {error}", path.display()),
    }
    None
}

/// Replaces a file. Only its owner can read it, because the table has the hashes of keys.
pub(crate) fn save(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let new = path.with_extension("new");
    let _ = fs::remove_file(&new);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.sync_all()?;
    fs::rename(&new, path)
}

fn save_table(dir: &Path, table: &GatewayTableDoc) {
    let path = dir.join(TABLE_FILE);
    if let Err(error) = save(&path, table) {
        tracing::warn!("cannot write {}: {error}", path.display());
    }
}

/// Saves the tables apart from their use, so that a slow disk delays no change. Ends after the last one.
pub(crate) async fn keep_saving(dir: PathBuf, mut current: watch::Receiver<Option<Arc<GatewayTableDoc>>>) {
    while current.changed().await.is_ok() {
        let (dir, table) = (dir.clone(), current.borrow_and_update().clone());
        if let Some(table) = table {
            let saved = tokio::task::spawn_blocking(move || save_table(&dir, &table)).await;
            if let Err(error) = saved {
                return supervise::resume_panic(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_table_is_used_only_after_a_time_with_a_leader() {
        let (mut behind, start) = (Behind::default(), Instant::now());
        let answers = [(0, false), (60, false), (61, true), (70, true), (71, false), (72, true), (82, true)];
        let accepted =
            answers.map(|(at, has_leader)| behind.accepts(has_leader, start + Duration::from_secs(at)));
        assert_eq!(accepted, [false, false, false, false, false, false, true]);
    }
}
