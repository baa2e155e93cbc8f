//! Processes that hang, and their vitals. Only tasks with `stall` have either, because nothing else would
//! end them.

use crate::invariants::i31_stalls;
use crate::mutations::Plant;
use crate::options::Options;
use crate::rng::{Rng, mix};
use crate::world::World;
use muster_agent::StartOrder;
use muster_leader::Input;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::training::stall::{Sign, StallAction, StallSpec};
use muster_model::training::vitals::{Rhythm, Vitals};

/// Gives some jobs of some runs the field `stall`.
pub(crate) fn with_stalls(options: &Options, number: u64, mut job: JobSpec) -> JobSpec {
    let is_wanted = options.plant.map_or(options.seed.is_multiple_of(4), |plant| plant.invariant() == "I31");
    let mut rng = Rng::new(options.seed ^ mix(number), "stalls");
    if is_wanted && rng.chance(300) {
        for common in &mut job.commons {
            common.process.stall = Some(Box::new(StallSpec {
                after_ms: i31_stalls::AFTER_MS,
                start_ms: i31_stalls::AFTER_MS,
                action: rng.pick(&[StallAction::Restart, StallAction::Restart, StallAction::Fail]),
                on: vec![Sign::Step],
                has_stated_attempts: true,
                has_stated_start: false,
                is_early: false,
            }));
        }
    }
    job
}

impl World {
    /// Decides whether a new process hangs after `run_ms` instead of ending.
    pub(crate) fn will_hang(&mut self, w: usize, order: &StartOrder, run_ms: u64) -> bool {
        if order.launch.process.stall.is_none() {
            return false;
        }
        let mut rng = Rng::new(self.options.seed ^ mix(order.token.0) ^ u64::from(order.rank), "hangs");
        let is_plain = self.machines[w].processes.get(&order.token).is_some_and(|it| it.program.is_none());
        let hangs = is_plain && rng.chance(200);
        self.oracle.hangs.insert((order.token, w), hangs.then_some(self.now + run_ms));
        hangs
    }

    /// The leader gets the vitals of a machine with its heartbeat.
    pub(crate) fn report_vitals(&mut self, m: usize, w: usize) {
        let mut vitals = Vec::new();
        for (token, process) in self.machines[w].processes.iter().filter(|(_, it)| !it.is_over()) {
            let Some(hangs) = self.oracle.hangs.get(&(*token, w)) else { continue };
            let ran_ms = self.now - process.started;
            let age_ms = hangs.map_or(0, |since| self.now.saturating_sub(since));
            let age_ms = if self.planted.is(Plant::MissesSteps) { ran_ms } else { age_ms };
            let steps = Some(Rhythm { count: 1, age_ms, longest_ms: 0 });
            vitals.push(Vitals { token: *token, ran_ms, steps, ..Vitals::default() });
        }
        if vitals.is_empty() {
            return;
        }
        let Some(worker) = self.oracle.workers.get(&self.machines[w].spec.name).copied() else { return };
        for one in &vitals {
            i31_stalls::on_reported(self, w, one);
        }
        if !self.planted.is(Plant::IgnoresVitals) {
            self.lead(m, Input::Vitals { worker, vitals });
        }
    }
}
