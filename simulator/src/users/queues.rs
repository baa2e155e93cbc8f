//! Queues: which jobs they get, and how administrators change them. The changes enter the log in the entries
//! of other calls, so they shift no random stream but their own.
//!
//! Each job still fits in the quotas of its queue, because every job has to finish.

use crate::rng::Rng;
use crate::users::accounts::announced;
use muster_model::access::grants::FIRST_USER;
use muster_model::command::{Command, Request};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};

/// Queues that administrators change. Jobs also wait in `default`.
const QUEUES: [&str; 4] = ["day", "lab", "night", "old"];
/// The largest request: a gang on three workers, or two GPUs.
const CPU_MILLI: u64 = 9_000;
const GPU_MILLI: u64 = 2_000;

/// The administrators of queues in a run.
pub struct QueueAdmins {
    rng: Rng,
    changes: u64,
    /// How they allow preemption: with the default, or for all work.
    preemption: QueueSetting,
}

impl QueueAdmins {
    pub(crate) fn new(seed: u64) -> Self {
        let preemption = if Rng::new(seed, "preemption").chance(500) {
            QueueSetting::PreemptionAuto
        } else {
            QueueSetting::Preemption(Some(true))
        };
        Self { rng: Rng::new(seed, "queue-admins"), changes: 0, preemption }
    }

    /// Sometimes a change, with the call as the audit log names it.
    pub(crate) fn change(&mut self) -> Vec<Command> {
        if !self.rng.chance(250) {
            return Vec::new();
        }
        self.changes += 1;
        let request = Request { id: format!("queue-{}", self.changes), user: FIRST_USER.to_owned() };
        let queue = self.rng.pick(&QUEUES).to_owned();
        let change = match self.rng.below(8) {
            // Without preemption, a run would show less.
            _ if self.changes == 1 => {
                let settings = vec![self.preemption.clone()];
                QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings }
            }
            0 => QueueChange::Delete { queue },
            1 | 2 => QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings: vec![self.of_all()] },
            _ => QueueChange::Set { queue, settings: self.settings() },
        };
        let change = Box::new(change);
        vec![announced(FIRST_USER, String::new(), 1), Command::ChangeQueue { request, change }]
    }

    fn of_all(&mut self) -> QueueSetting {
        match self.rng.below(4) {
            0 if self.rng.chance(700) => self.preemption.clone(),
            0 => QueueSetting::Preemption(Some(false)),
            _ => QueueSetting::MinRun(Some(self.rng.below(5_000))),
        }
    }

    fn settings(&mut self) -> Vec<QueueSetting> {
        let rng = &mut self.rng;
        match rng.below(6) {
            0 => vec![QueueSetting::Weight(rng.range(1, 5) as u32)],
            1 => vec![QueueSetting::Parent(rng.pick(&["", "lab", "night"]).to_owned())],
            2 => vec![QueueSetting::UserLimit(Counted::Cpus, Some(CPU_MILLI + rng.below(3_000)))],
            3 => {
                let nominal = rng.range(1, 6) * 1_000;
                vec![
                    QueueSetting::Nominal(Counted::Cpus, Some(nominal)),
                    QueueSetting::Borrow(Counted::Cpus, Some(CPU_MILLI)),
                ]
            }
            _ => {
                let nominal = rng.below(3) * 1_000;
                vec![
                    QueueSetting::Nominal(Counted::Gpus, Some(nominal)),
                    QueueSetting::Borrow(Counted::Gpus, Some(GPU_MILLI - nominal)),
                ]
            }
        }
    }
}

/// Moves some jobs to the queues that have settings.
pub(crate) fn with_queue(rng: &mut Rng, job: JobSpec) -> JobSpec {
    let queue = rng.pick(&["default", "default", "day", "lab", "night", "night"]).to_owned();
    JobSpec { queue, ..job }
}
