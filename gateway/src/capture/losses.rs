//! The losses that the members do not have yet, and the file that keeps them. It also has the number of the
//! samples in memory, so the next start knows how many a killed gateway has lost.

use crate::gateway::Gateway;
use crate::members::{load, save};
use muster_documents::services::gateway::CaptureLossDoc;
use muster_proto::supervise;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// No request waits for the disk, so a killed gateway does not count the samples of this time.
const SAVE_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of losses in a report. Each one is a log entry.
const REPORTED_MAX: usize = 8;
const KILLED: &str = "a gateway has ended before it had published them";

#[derive(Default)]
pub(crate) struct Losses {
    unreported: Vec<CaptureLossDoc>,
    /// Number of the first ones that the members may have, so that they must not grow.
    sent: usize,
}

impl Losses {
    pub fn add(&mut self, namespace: &str, name: &str, count: u64, why: &str) {
        let mut open = self.unreported.iter_mut().skip(self.sent);
        if let Some(loss) = open.find(|it| it.namespace == namespace && it.name == name) {
            loss.count += count;
            why.clone_into(&mut loss.why);
        } else {
            self.unreported.push(CaptureLossDoc {
                id: rand::random(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                count,
                why: why.to_owned(),
            });
        }
    }

    /// The losses for the next report. They stay the same until it has succeeded.
    pub fn batch(&mut self) -> Vec<CaptureLossDoc> {
        if self.sent == 0 {
            self.sent = self.unreported.len();
        }
        self.unreported[..self.sent.min(REPORTED_MAX)].to_vec()
    }

    /// The members have the first `count` ones.
    pub fn reported(&mut self, count: usize) {
        let count = count.min(self.sent);
        self.unreported.drain(..count);
        self.sent -= count;
    }

    pub fn is_empty(&self) -> bool {
        self.unreported.is_empty()
    }
}

/// The samples of one service.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Counts {
    namespace: String,
    name: String,
    stored: u64,
    lost: u64,
    /// Those that are only in memory.
    held: u64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Saved {
    services: Vec<Counts>,
    unreported: Vec<CaptureLossDoc>,
}

#[derive(Clone)]
pub(crate) struct CountsFile {
    gateway: Arc<Gateway>,
    path: PathBuf,
}

impl CountsFile {
    /// Gives the counts of the last run to a gateway that has the table of that run.
    pub fn open(dir: &Path, gateway: &Arc<Gateway>) -> Self {
        let path = dir.join("capture.json");
        let saved: Saved = load(&path).unwrap_or_default();
        let table = gateway.table();
        let mut losses = Losses { sent: saved.unreported.len(), unreported: saved.unreported };
        for Counts { namespace, name, stored, lost, held } in saved.services {
            if held > 0 {
                tracing::warn!("{held} captured requests of service `{name}.{namespace}` are lost: {KILLED}");
                losses.add(&namespace, &name, held, KILLED);
            }
            if let Some(service) = table.service(&namespace, &name) {
                let mut counts = service.balancer.captured.lock();
                counts.stored = stored;
                counts.lost = lost.saturating_add(held);
            }
        }
        *table.samples.losses.lock() = losses;
        Self { gateway: gateway.clone(), path }
    }

    fn current(&self) -> Saved {
        let table = self.gateway.table();
        // Counts change under this lock, so no sample is both held and lost.
        let losses = table.samples.losses.lock();
        let all = table.services().map(|service| {
            let counts = service.balancer.captured.lock();
            Counts {
                namespace: service.namespace.clone(),
                name: service.name.clone(),
                stored: counts.stored,
                lost: counts.lost,
                held: service.balancer.held_samples.load(Ordering::Relaxed),
            }
        });
        let services = all.filter(|it| it.stored > 0 || it.lost > 0 || it.held > 0).collect();
        Saved { services, unreported: losses.unreported.clone() }
    }

    /// Saves the changes, for the last time after `stop`.
    pub async fn keep_saving(self, stop: CancellationToken) {
        let mut saved = (!self.path.exists()).then(Saved::default);
        let mut is_failing = false;
        let mut is_last = false;
        while !is_last {
            is_last = tokio::time::timeout(SAVE_EVERY, stop.cancelled()).await.is_ok();
            let current = self.current();
            if saved.as_ref() == Some(&current) {
                continue;
            }
            let path = self.path.clone();
            let written =
                match tokio::task::spawn_blocking(move || save(&path, &current).map(|()| current)).await {
                    Ok(written) => written,
                    Err(error) => return supervise::resume_panic(error),
                };
            if let (Err(error), false) = (&written, is_failing) {
                tracing::warn!(
                    "cannot write {}: {error}; a crash loses samples uncounted",
                    self.path.display()
                );
            }
            is_failing = written.is_err();
            saved = written.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capture_loss_stays_the_same_until_it_is_reported() {
        let mut losses = Losses::default();
        losses.add("default", "web", 1, "down");
        losses.add("default", "web", 2, "down");
        let first = losses.batch();
        losses.add("default", "web", 4, "down");
        assert_eq!(losses.batch(), first);
        losses.reported(first.len());
        assert_eq!([first[0].count, losses.batch()[0].count], [3, 4]);
    }
}
