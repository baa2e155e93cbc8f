//! The memory that programs outside of Muster hold on GPUs. A measurement reaches the next plan at once. The log
//! follows, for `explain` and for the next leader. Out of scope: which requests it delays (`model`).

use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::workers::foreign_memory::{ForeignMemory, matters};
use muster_scheduler::View;
use std::collections::BTreeMap;

/// A verdict that no measurement confirms for this long blocks nothing any more, ms. A worker sends each
/// measurement with such memory.
const GOOD_FOR_MS: u64 = 30_000;
/// Least time between two proposals for one worker, ms.
const PROPOSE_EVERY_MS: u64 = 2_000;
/// A verdict is remembered for this long after its last proposal, which may still reach the log, ms.
const IN_FLIGHT_MS: u64 = 60_000;
/// A smaller decrease changes no verdict, so that it is no entry in the log.
const SLACK: u64 = 64 << 20;

#[derive(Debug, Default)]
struct WorkerVerdict {
    held: ForeignMemory,
    measured_at: u64,
    proposed_at: Option<u64>,
}

/// The workers on whose GPUs other programs hold memory, or did a moment ago.
#[derive(Debug, Default)]
pub(crate) struct ForeignMemories(BTreeMap<WorkerId, WorkerVerdict>);

impl ForeignMemories {
    /// The verdicts of the last leader hold until the next measurement.
    pub fn on_elected(&mut self, view: &View, now: u64) {
        for (id, known) in view.workers.iter().filter(|(_, it)| !it.worker.foreign_memory.is_empty()) {
            let held = known.worker.foreign_memory.clone();
            self.0.insert(*id, WorkerVerdict { held, measured_at: now, proposed_at: None });
        }
    }

    /// A worker has measured these bytes. Returns whether the scheduler has to plan again.
    pub fn on_measured(
        &mut self,
        view: &mut View,
        now: u64,
        worker: WorkerId,
        mut held: ForeignMemory,
    ) -> bool {
        if let Some(known) = view.workers.get(&worker) {
            let devices = &known.worker.spec.devices;
            held.retain(|uuid, bytes| {
                devices.iter().any(|it| it.uuid == *uuid && matters(*bytes, it.memory))
            });
        }
        if held.is_empty() && !self.0.contains_key(&worker) {
            return false;
        }
        let verdict = self.0.entry(worker).or_default();
        for (uuid, bytes) in &mut held {
            let before = verdict.held.get(uuid).filter(|before| (*bytes..=*bytes + SLACK).contains(before));
            *bytes = before.copied().unwrap_or(*bytes);
        }
        verdict.held = held;
        verdict.measured_at = now;
        view.set_foreign_memory(worker, Some(&verdict.held))
    }

    /// Adds the verdicts that the log lacks to `commands`. Returns whether the scheduler has to plan again.
    pub fn due(&mut self, view: &mut View, now: u64, commands: &mut Vec<Command>) -> bool {
        let mut has_changed = false;
        self.0.retain(|worker, verdict| {
            if now > verdict.measured_at + GOOD_FOR_MS && !verdict.held.is_empty() {
                verdict.held.clear();
                has_changed |= view.set_foreign_memory(*worker, Some(&verdict.held));
            }
            let stored = view.workers.get(worker).map(|known| &known.worker.foreign_memory);
            let is_stored = stored.is_none_or(|stored| *stored == verdict.held);
            let may_propose = verdict.proposed_at.is_none_or(|at| now >= at + PROPOSE_EVERY_MS);
            if !is_stored && may_propose {
                verdict.proposed_at = Some(now);
                commands.push(Command::SetForeignMemory { worker: *worker, held: verdict.held.clone() });
            }
            let is_in_flight = verdict.proposed_at.is_some_and(|at| now < at + IN_FLIGHT_MS);
            let is_needed = !verdict.held.is_empty() || !is_stored || is_in_flight;
            if !is_needed {
                has_changed |= view.set_foreign_memory(*worker, None);
            }
            is_needed
        });
        has_changed
    }
}
