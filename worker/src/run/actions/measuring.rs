//! Takes the samples of running attempts, and stores the measurements of ended ones.

use super::ActionRunner;
use crate::run::attempt::{Local, Phase};
use crate::run::gpu_cleanup::HeldDevice;
use crate::shim::client::Exit;
use crate::usage::{self, Fraction, Gpu, Recorder, Running};
use muster_agent::GpuHolders;
use muster_host::clock::boot_ms;
use muster_model::ids::Token;
use muster_model::jobs::placement::WHOLE;
use muster_model::jobs::usage::{MEASURED_FROM_MS, usage_key};
use muster_model::workers::telemetry::Telemetry;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// Minimum age of an attempt for a sample, ms. Most attempts end earlier.
const YOUNG_MS: u64 = 2_000;

/// The attempts that are measured.
#[derive(Debug)]
pub(super) struct Measuring {
    /// Boot time (ms) at which this agent started.
    since: u64,
    recorders: BTreeMap<u64, Arc<Recorder>>,
    /// The last round of samples.
    round: Option<JoinHandle<()>>,
}

impl Default for Measuring {
    fn default() -> Self {
        Self { since: boot_ms(), recorders: BTreeMap::new(), round: None }
    }
}

/// Whether the attempt has processes that the worker has not killed.
fn is_running(local: &Local) -> bool {
    matches!(local.phase, Phase::Launched) && local.remark.is_none()
}

/// The devices of an attempt. The record of an agent of 0.5.0 has only the real ones.
fn devices_of(local: &Local) -> Vec<HeldDevice> {
    if local.more.devices.is_empty() {
        return local.kept.devices.clone();
    }
    local
        .more
        .devices
        .iter()
        .map(|it| HeldDevice { uuid: it.uuid.clone(), shared: it.milli < WHOLE })
        .collect()
}

impl ActionRunner {
    /// Records the first process of an attempt.
    pub fn runs_as(&mut self, token: u64, pid: u32) {
        if let Some(local) = self.attempts.get_mut(&token) {
            local.pid = Some(pid);
            local.saver.whose.processes.on_start(pid);
        }
    }

    /// Keeps new attempts from the CPUs of those that an earlier agent has started.
    pub fn adopt_cpus(&self, running: &[crate::shim::protocol::Running]) {
        crate::machine::cpus::adopt(running.iter().map(|it| (self.preparer.dirs.root(it.token), it.pid)));
    }

    /// The attempts on each GPU that has some, by UUID.
    pub fn gpu_holders(&self) -> BTreeMap<String, GpuHolders> {
        let mut all: BTreeMap<String, GpuHolders> = BTreeMap::new();
        for (token, local) in &self.attempts {
            for device in devices_of(local) {
                let holders = all.entry(device.uuid).or_default();
                holders.is_held = true;
                holders.running.extend(matches!(local.phase, Phase::Launched).then_some(Token(*token)));
            }
        }
        all
    }

    /// Takes a sample of each running attempt, one round at a time.
    pub fn sample_attempts(&mut self, telemetry: &Telemetry) {
        if self.measuring.round.as_ref().is_some_and(|round| !round.is_finished()) {
            return;
        }
        self.enforce_fractions();
        let (now, mut running) = (boot_ms(), Vec::new());
        let mut earlier = std::mem::take(&mut self.measuring.recorders);
        for (token, local) in self.attempts.iter().filter(|(_, local)| matches!(local.phase, Phase::Launched))
        {
            let (Some(pid), Some(started)) = (local.pid, local.started) else { continue };
            let age_ms = now.saturating_sub(started);
            if age_ms >= YOUNG_MS
                && let Some(recorder) = earlier.remove(token).or_else(|| self.recorder(*token, started))
            {
                self.measuring.recorders.insert(*token, recorder.clone());
                running.push(Running { recorder, pid, age_ms, fraction: self.fraction(*token) });
            }
        }
        if !running.is_empty() {
            let round = usage::sample(running, telemetry.devices.clone(), telemetry.at, self.store.clone());
            self.measuring.round = Some(tokio::spawn(round));
        }
    }

    /// Starts to store the measurements of an ended attempt. `None` if it was short and has no metrics.
    pub(super) fn store_measurements(&mut self, exit: &Exit, is_untouched: bool) -> Option<JoinHandle<()>> {
        let recorder = self.measuring.recorders.remove(&exit.token);
        let is_long = exit.ended_boot_ms.saturating_sub(exit.started_boot_ms) >= MEASURED_FROM_MS;
        let is_measured = recorder.as_ref().is_some_and(|recorder| is_long || recorder.has_metrics());
        if !is_measured && (is_untouched || !usage::has_metrics(&self.preparer.dirs.root(exit.token))) {
            return None;
        }
        let recorder = recorder.or_else(|| self.recorder(exit.token, exit.started_boot_ms))?;
        Some(tokio::spawn(recorder.finish(exit.max_rss_bytes, self.store.clone())))
    }

    /// The part of a GPU that an attempt has, unless MPS enforces it.
    fn fraction(&self, token: u64) -> Option<Fraction> {
        let part =
            self.attempts.get(&token)?.more.fraction.as_ref().filter(|_| self.preparer.mps.is_none())?;
        let inventory = self.preparer.inventory.borrow().clone();
        let device = inventory.devices.iter().find(|device| device.uuid == part.uuid)?;
        Fraction::of(part, device.memory_bytes)
    }

    /// Ends the attempts that exceed their part of a GPU.
    fn enforce_fractions(&mut self) {
        for (token, recorder) in &self.measuring.recorders {
            let Some(reason) = recorder.current_excess() else { continue };
            if self.preparer.isolator.enforces_part(self.has_neighbours(*token))
                && let Some(local) = self.attempts.get_mut(token).filter(|local| is_running(local))
            {
                tracing::warn!(token = *token, reason, "ending an attempt");
                local.remark = Some(format!("[muster] ended by its worker: {reason}"));
                self.shim.kill(*token);
            }
        }
    }

    /// Whether another attempt runs on the GPU of which this one has a part.
    fn has_neighbours(&self, token: u64) -> bool {
        let Some(part) = self.attempts.get(&token).and_then(|local| local.more.fraction.as_ref()) else {
            return false;
        };
        let mut others = self.attempts.iter().filter(|(other, local)| **other != token && is_running(local));
        others.any(|(_, local)| devices_of(local).iter().any(|device| device.uuid == part.uuid))
    }

    fn recorder(&self, token: u64, started: u64) -> Option<Arc<Recorder>> {
        let local = self.attempts.get(&token)?;
        let kept = &local.kept;
        let inventory = self.preparer.inventory.borrow().clone();
        let gpus = devices_of(local).into_iter().map(|held| {
            let device = inventory.devices.iter().find(|device| device.uuid == held.uuid);
            Gpu {
                is_simulated: device.is_some_and(|device| device.simulated),
                uuid: held.uuid.clone(),
                is_shared: held.shared,
                memory: device.map_or(0, |d| d.memory_bytes),
            }
        });
        let (key, root) = (usage_key(kept.at, kept.number, kept.rank), self.preparer.dirs.of(token).root);
        Some(Arc::new(Recorder::new(key, root, gpus.collect(), started < self.measuring.since)))
    }
}
