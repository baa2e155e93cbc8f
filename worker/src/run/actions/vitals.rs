//! Measures the vitals of running attempts outside of the event loop, and sends them.

use super::{ActionRunner, Internal};
use crate::run::attempt::{Local, Phase};
use crate::run::start_watch::StartWatch;
use crate::session::Outbox;
use crate::training::vitals::{Monitor, Subject};
use crate::usage::Processes;
use muster_host::clock::boot_ms;
use muster_model::ids::Token;
use muster_model::training::vitals::{VITALS_MS, Vitals};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Minimum age of an attempt for a sample, ms. Most attempts end earlier.
const YOUNG_MS: u64 = 1_500;
/// How often all processes of the machine are listed, ms.
const LIST_EVERY_MS: u64 = 3_000;

/// Locked during a round of samples.
pub(super) type SharedMonitors = Arc<Mutex<Monitors>>;

/// The monitors by token. Times are boot times in ms.
#[derive(Debug, Default)]
pub(super) struct Monitors {
    all: BTreeMap<u64, Monitor>,
    sample_at: u64,
    list_at: u64,
}

impl Monitors {
    fn round(&mut self, running: Vec<(u64, Subject)>, now: u64) -> Vec<Vitals> {
        let mut earlier = std::mem::take(&mut self.all);
        for (token, subject) in running {
            self.all.insert(token, earlier.remove(&token).unwrap_or_else(|| Monitor::new(subject)));
        }
        if self.list_at <= now && !self.all.is_empty() {
            self.list_at = now + LIST_EVERY_MS;
            let processes = Processes::read();
            self.all.values_mut().for_each(|monitor| monitor.follow(&processes));
        }
        self.all.values_mut().map(|monitor| monitor.sample(boot_ms())).collect()
    }
}

/// `None` for a replica: it is silent without requests, and has health checks.
fn subject(local: &Local, now: u64) -> Option<Subject> {
    let (pid, started) = (local.pid?, local.started?);
    let is_measured =
        matches!(local.phase, Phase::Launched) && local.more.replica.is_none() && started + YOUNG_MS <= now;
    is_measured.then(|| Subject {
        pid,
        started,
        logs: local.logs.clone(),
        saver: local.saver.clone(),
        watch: local.guarding.watch.clone(),
        has_real_gpus: !local.kept.devices.is_empty(),
    })
}

fn of_start(starts: &StartWatch, token: u64, now: u64) -> Option<Vitals> {
    let start = Some(Box::new(starts.vitals(token, now)?));
    Some(Vitals { token: Token(token), start, ..Vitals::default() })
}

impl ActionRunner {
    /// Whether an attempt is the replica of a service.
    pub fn has_replicas(&self) -> bool {
        self.attempts.values().any(|local| local.more.replica.is_some())
    }

    /// Reports the ranks among `results` that have reached their barrier, so that it opens before the next round.
    pub fn report_ready(&self, results: &[Internal], outbox: Option<&Outbox>) {
        let ready = results.iter().filter_map(|result| match result {
            Internal::Ready { token } => of_start(&self.preparer.starts, *token, boot_ms()),
            _ => None,
        });
        let vitals: Vec<Vitals> = ready.collect();
        if let Some(outbox) = outbox.filter(|_| !vitals.is_empty()) {
            outbox.send_vitals(&vitals);
        }
    }

    /// Starts a round of samples if one is due. The rhythms are also learned without a session.
    pub fn report_vitals(&self, now: u64, outbox: Option<&Outbox>) {
        let Ok(mut monitors) = self.monitors.clone().try_lock_owned() else { return };
        if now < monitors.sample_at {
            return;
        }
        let running: Vec<_> =
            self.attempts.iter().filter_map(|(token, local)| Some((*token, subject(local, now)?))).collect();
        let is_starting = |local: &Local| matches!(local.phase, Phase::Preparing { .. });
        let starting: Vec<u64> =
            self.attempts.iter().filter(|(_, local)| is_starting(local)).map(|(token, _)| *token).collect();
        if running.is_empty() && starting.is_empty() {
            monitors.all.clear();
            return;
        }
        monitors.sample_at = now + VITALS_MS;
        let outbox = outbox.cloned();
        let preparer = self.preparer.clone();
        tokio::task::spawn_blocking(move || {
            let mut vitals = monitors.round(running, now);
            preparer.starts.measure(now);
            vitals.extend(starting.into_iter().filter_map(|token| of_start(&preparer.starts, token, now)));
            if let Some(outbox) = outbox.filter(|_| !vitals.is_empty()) {
                outbox.send_vitals(&vitals);
            }
        });
    }
}
