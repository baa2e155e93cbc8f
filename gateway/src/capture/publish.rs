//! Collects the lines of each service, and sends them to the members when their time is over.

use super::line::line;
use super::sample::{Inbox, Room, Sample, Sampler};
use crate::config::{Captured, Cluster};
use crate::members::within;
use muster_proto::supervise;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A batch of this size is sent early. Its last line adds up to 4 MiB, and members take 24 MiB.
const BATCH_BYTES: usize = 16 << 20;
/// The same while memory is scarce.
const SCARCE_BYTES: usize = 128 << 10;
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a batch is sent again, unless `every` is shorter.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The requests of one version.
struct Batch {
    sampler: Arc<Sampler>,
    lines: String,
    count: u64,
    room: Room,
    due: Instant,
    /// When it was first sent. It then stays as it is, so that the members know a repetition.
    sent: Option<Instant>,
}

impl Batch {
    fn takes(&self, sampler: &Sampler) -> bool {
        let is_same = Arc::ptr_eq(&self.sampler.balancer, &sampler.balancer)
            && self.sampler.settings == sampler.settings;
        is_same && self.sent.is_none() && self.lines.len() < BATCH_BYTES
    }

    fn is_due(&self, now: Instant) -> bool {
        let limit = if Room::is_scarce() { SCARCE_BYTES } else { BATCH_BYTES };
        now >= self.due || (self.sent.is_none() && self.lines.len() >= limit)
    }

    /// Returns the batch if it is to be sent again.
    async fn send(mut self, cluster: &dyn Cluster, is_last: bool) -> Option<Self> {
        let sampler = self.sampler.clone();
        let Sampler { namespace, service, settings, balancer, .. } = &*sampler;
        let first = *self.sent.get_or_insert_with(Instant::now);
        let captured = Captured {
            namespace: namespace.clone(),
            service: service.clone(),
            collection: settings.collection.clone(),
            lines: self.lines.clone(),
        };
        let failure = within(SEND_TIMEOUT, cluster.capture(captured)).await.err().map(|it| it.to_string());
        balancer.captured.lock().failure.clone_from(&failure);
        let Some(why) = failure else {
            sampler.settle(self.count, None);
            return None;
        };
        self.due = Instant::now() + RETRY_PAUSE;
        if !is_last && self.due < first + Duration::from_millis(settings.every_ms).min(RETRY_MAX) {
            return Some(self);
        }
        sampler.settle(self.count, Some(why.as_str()));
        tracing::warn!("{} captured requests of service `{service}.{namespace}` are lost: {why}", self.count);
        None
    }
}

fn with_samples(mut batches: Vec<Batch>, samples: Vec<(Arc<Sampler>, Sample)>) -> Vec<Batch> {
    for (sampler, sample) in samples {
        let text = line(&sampler.service, &sample);
        // Its line needs its room.
        drop(sample);
        let at = batches.iter().rposition(|batch| batch.takes(&sampler)).unwrap_or(batches.len());
        if at == batches.len() {
            let due = Instant::now() + Duration::from_millis(sampler.settings.every_ms);
            batches.push(Batch {
                sampler,
                lines: String::new(),
                count: 0,
                room: Room::default(),
                due,
                sent: None,
            });
        }
        let batch = &mut batches[at];
        if batch.room.grow(text.len()) {
            batch.lines.push_str(&text);
            batch.count += 1;
        } else {
            batch.sampler.note_full();
        }
    }
    batches.retain(|batch| batch.count > 0);
    batches
}

/// Publishes the samples, and all that are left after `stop`. `is_counted`: a file has their number.
pub(crate) async fn keep_publishing(
    inbox: Arc<Inbox>,
    cluster: Arc<dyn Cluster>,
    is_counted: bool,
    stop: CancellationToken,
) {
    let (mut batches, mut is_last) = (Vec::<Batch>::new(), false);
    let mut must_warn = !is_counted;
    while !is_last {
        is_last = tokio::time::timeout(LOOK_EVERY, stop.cancelled()).await.is_ok();
        let samples = std::mem::take(&mut *inbox.ended.lock());
        if !samples.is_empty() {
            if std::mem::take(&mut must_warn) {
                tracing::warn!(
                    "without a `data_dir`, nothing counts the captured requests that a crash loses"
                );
            }
            let added = tokio::task::spawn_blocking(move || with_samples(batches, samples));
            batches = match added.await {
                Ok(batches) => batches,
                Err(error) => return supervise::resume_panic(error),
            };
        }
        for batch in std::mem::take(&mut batches) {
            let is_due = is_last || batch.is_due(Instant::now());
            batches.extend(if is_due { batch.send(&*cluster, is_last).await } else { Some(batch) });
        }
    }
}
