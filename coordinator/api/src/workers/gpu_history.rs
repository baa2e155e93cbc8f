//! The used, free and broken GPUs of the last week. The ledger has only sums by month, and measurements stay
//! out of the log, so each member counts the GPUs in its own state and keeps a file.

use super::devices::breaker_doc;
use muster_documents::{GpuHistoryDoc, GpuHourDoc};
use muster_model::cost::accounting::Class;
use muster_model::time::Tick;
use muster_model::values::rfc3339::rfc3339;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_node::forward::Forward;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file in the data directory. Each line has an hour since 1970 and the fields of [`GpuSums`].
const FILE: &str = "gpu-history";
const SAMPLE_EVERY: Duration = Duration::from_secs(60);
/// With more workers, a sample takes several milliseconds.
const LARGE_ABOVE: usize = 2_000;
const HOUR_MS: i64 = 3_600_000;
const HOURS: usize = 7 * 24;
/// The ledger counts thousandths of GPUs.
const PER_GPU: u64 = 1_000;

/// Sums of samples, in thousandths of GPUs.
#[derive(Debug, Clone, Copy, Default)]
struct GpuSums {
    samples: u64,
    used: u64,
    free: u64,
    closed: u64,
    broken: u64,
}

fn takes_tasks(state: &State, now: Tick, worker: &Worker) -> bool {
    let is_hindered = worker.disk_full || worker.shim_hangs || breaker_doc(state, now, worker.id).is_some();
    worker.state == WorkerState::Ready && !is_hindered
}

/// One sample. `None` in a cluster without GPUs.
fn sample(state: &State, now: Tick) -> Option<GpuSums> {
    let mut found = None;
    for worker in state.workers().filter(|worker| !worker.spec.devices.is_empty()) {
        let sums = found.get_or_insert(GpuSums { samples: 1, ..GpuSums::default() });
        if worker.state == WorkerState::Lost {
            let sum = if state.is_off(worker) { &mut sums.closed } else { &mut sums.broken };
            *sum += worker.spec.devices.len() as u64 * PER_GPU;
            continue;
        }
        let classes = state.classes_of(worker.id);
        let idle = classes[Class::Idle as usize];
        let broken = classes[Class::Unhealthy as usize];
        sums.used += classes.iter().sum::<u64>() - idle - broken;
        sums.broken += broken;
        let unused = if takes_tasks(state, now, worker) { &mut sums.free } else { &mut sums.closed };
        *unused += idle;
    }
    found
}

/// The sums by hour since 1970.
#[derive(Debug, Clone, Default)]
struct Week(BTreeMap<i64, GpuSums>);

impl Week {
    fn parse(text: &str) -> Self {
        let line = |line: &str| {
            let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().ok()).collect::<Option<_>>()?;
            let [hour, samples, used, free, closed, broken] = numbers[..] else { return None };
            (samples > 0)
                .then_some((i64::try_from(hour).ok()?, GpuSums { samples, used, free, closed, broken }))
        };
        Self(text.lines().filter_map(line).collect())
    }

    fn text(&self) -> String {
        let lines = self.0.iter().map(|(hour, GpuSums { samples, used, free, closed, broken })| {
            format!("{hour} {samples} {used} {free} {closed} {broken}\n")
        });
        lines.collect()
    }

    fn include(&mut self, sample: GpuSums, now_ms: i64) {
        let hour = now_ms / HOUR_MS;
        let sums = self.0.entry(hour).or_default();
        sums.samples += sample.samples;
        sums.used += sample.used;
        sums.free += sample.free;
        sums.closed += sample.closed;
        sums.broken += sample.broken;
        // Only one hour is removed, so that one wrong time does not delete the week.
        let farthest = self.0.keys().copied().max_by_key(|known| known.abs_diff(hour));
        if let Some(farthest) = farthest.filter(|_| self.0.len() > HOURS) {
            self.0.remove(&farthest);
        }
    }

    fn doc(&self, now_ms: i64) -> GpuHistoryDoc {
        let last = now_ms / HOUR_MS;
        let hours = self.0.range(last + 1 - HOURS as i64..=last).map(|(hour, sums)| {
            let mean = |sum: u64| (sum / sums.samples) as f64 / PER_GPU as f64;
            GpuHourDoc {
                time: rfc3339(hour * HOUR_MS),
                used: mean(sums.used),
                free: mean(sums.free),
                closed: mean(sums.closed),
                broken: mean(sums.broken),
            }
        });
        GpuHistoryDoc { hours: hours.collect() }
    }
}

/// The week that this member has seen. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct GpuHistory {
    file: PathBuf,
    week: Arc<Mutex<Week>>,
}

impl GpuHistory {
    /// Reads the file in the data directory `dir`. Without a readable one, the chart begins now.
    #[must_use]
    pub fn read(dir: &Path) -> Self {
        let file = dir.join(FILE);
        let week = Week::parse(&std::fs::read_to_string(&file).unwrap_or_default());
        Self { file, week: Arc::new(Mutex::new(week)) }
    }

    /// The last week. The present counts as one more sample, so a new cluster has a chart at once. A large
    /// cluster saves that pass if it has a sample of this hour.
    #[must_use]
    pub fn doc(&self, forward: &Forward) -> GpuHistoryDoc {
        let now_ms = wall_ms();
        let mut week = self.week.lock().clone();
        let is_large = forward.read(|state| state.workers().size_hint().0) > LARGE_ABOVE;
        if is_large && week.0.contains_key(&(now_ms / HOUR_MS)) {
            return week.doc(now_ms);
        }
        if let Some(present) = forward.read_now(sample) {
            week.include(present, now_ms);
        }
        week.doc(now_ms)
    }

    /// Takes a sample once a minute, until it is dropped.
    pub async fn keep(self, forward: Forward) {
        let mut is_failing = false;
        loop {
            tokio::time::sleep(SAMPLE_EVERY).await;
            // The state of a member without a leader can be old.
            let has_leader = forward.leadership().borrow().leader.is_some();
            let Some(present) = forward.read_now(sample).filter(|_| has_leader) else { continue };
            self.week.lock().include(present, wall_ms());
            let text = self.week.lock().text();
            let file = self.file.clone();
            match tokio::task::spawn_blocking(move || muster_security::write_private(&file, &text)).await {
                Ok(Err(error)) if !is_failing => {
                    tracing::warn!(%error, "cannot store the use of GPUs; a restart leaves a gap in its chart");
                    is_failing = true;
                }
                Ok(Ok(())) => is_failing = false,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(gpus: u64) -> GpuSums {
        GpuSums { samples: 1, used: gpus * PER_GPU, free: (8 - gpus) * PER_GPU, ..GpuSums::default() }
    }

    #[test]
    fn gpu_history_has_hourly_means_after_a_restart() {
        let mut week = Week::default();
        week.include(used(8), 0);
        let mut week = Week::parse(&format!("{}1 0 1 1 1 1\ndamaged\n", week.text()));
        week.include(used(3), HOUR_MS - 1);
        let hour = GpuHourDoc { time: rfc3339(0), used: 5.5, free: 2.5, ..GpuHourDoc::default() };
        assert_eq!(week.doc(HOUR_MS).hours, [hour]);
    }

    #[test]
    fn gpu_history_keeps_a_week_in_spite_of_a_wrong_time() {
        let mut week = Week::default();
        for hour in (0..200).chain([90_000, 200]) {
            week.include(used(1), hour * HOUR_MS);
        }
        assert_eq!((week.0.len(), week.doc(200 * HOUR_MS).hours.len()), (HOURS, HOURS));
    }
}
