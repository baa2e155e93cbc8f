//! Tells the next workers of attempts, and spares, what to prepare while they wait. Out of scope: which workers those
//! are, which the scheduler decides.

use crate::checkpoints::resume_order;
use crate::io::SessionId;
use crate::step::Leader;
use muster_model::ids::{IndexRef, JobId, WorkerId};
use muster_model::jobs::checkpoint::{PartTotals, next_resume};
use muster_model::time::Tick;
use muster_model::workers::instruction::{Instruction, NextAttempt, PrepareOrder};
use muster_model::workers::server_question::QuestionOrder;
use muster_scheduler::{Preparation, PreparingWorkers};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// Maximum number of trees in an order. An input from an array has one per index.
const TREES_MAX: usize = 256;
/// Maximum number of orders for a worker, because each heartbeat repeats them. More tasks than that on one machine
/// are usually an array, whose indices share their files.
const ORDERS_MAX: usize = 16;
/// Maximum number of indices of a job that are reported.
const REPORTED_MAX: usize = 1_000;

/// The totals of the next checkpoint of each index, until the view changes. They read the parts of all ranks, so the
/// orders of a gang share them.
pub(crate) type SharedTotals = BTreeMap<IndexRef, OnceCell<PartTotals>>;

impl Leader {
    /// The workers that prepare for the next attempts of a job. Empty if this member does not lead.
    #[must_use]
    pub fn preparing_workers(&self, job: JobId) -> Vec<PreparingWorkers> {
        self.view.successors.of_job(job).take(REPORTED_MAX).collect()
    }

    /// Tells the workers whose orders have changed or ended.
    pub(crate) fn serve_preparations(&mut self, tick: Tick) {
        self.view.review_successors(tick);
        for worker in self.view.successors.take_changed() {
            if let Some(session) = self.sessions.of_worker(worker) {
                self.send_preparations(session, worker);
            }
        }
    }

    /// A heartbeat was acknowledged.
    pub(crate) fn repeat_preparations(&mut self, session: SessionId, worker: WorkerId) {
        if self.view.successors.on_worker(worker).next().is_some() {
            self.send_preparations(session, worker);
        }
    }

    fn send_preparations(&mut self, session: SessionId, worker: WorkerId) {
        let mut totals = std::mem::take(&mut self.prepared_totals);
        let all = self.view.successors.on_worker(worker).take(ORDERS_MAX);
        let orders: Vec<PrepareOrder> = all.filter_map(|it| self.prepare_order(it, &mut totals)).collect();
        self.prepared_totals = totals;
        self.sessions.send(session, Instruction::PrepareAll { orders });
    }

    /// `None` if the job is gone or its templates fail. The start of the attempt reports that.
    fn prepare_order(&self, preparation: Preparation<'_>, totals: &mut SharedTotals) -> Option<PrepareOrder> {
        let Preparation { last, rank, ranks } = preparation;
        let at = last.attempt.at;
        let totals = &*totals.entry(at).or_default();
        let mut launch = self.unplaced_launch(last).ok()?;
        // As for a question, the worker runs the steps that need servers, without devices.
        let is_for_gpus = last.attempt.seats.iter().any(|seat| !seat.devices.is_empty());
        launch.question = Some(QuestionOrder { is_for_gpus });
        launch.restart_count = last.attempt.number;
        launch.resume = next_resume(&last.kept, None, launch.checkpoint.dir.is_some())
            .and_then(|checkpoint| resume_order(checkpoint, rank.unwrap_or(0), totals));
        let inputs = last.inputs.iter().flat_map(|input| &input.manifests).map(|(_, manifest)| *manifest);
        Some(PrepareOrder {
            job: at.job,
            trees: launch.workdir.into_iter().chain(inputs).take(TREES_MAX).collect(),
            container: launch.process.container.as_deref().filter(|it| it.login.is_none()).cloned(),
            namespace: self.view.namespace_of(&launch.queue).to_owned(),
            next: Some(Box::new(NextAttempt { at, rank, ranks, launch })),
        })
    }
}
