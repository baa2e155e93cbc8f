//! Preemption: running tasks stop so that a waiting one can start.

use crate::apply::{Answer, Apply};
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::StopReason;
use muster_model::jobs::job::IndexState;
use muster_model::queues::{Claim, Holder, InUse, QueueTree};
use muster_model::reply::Reply;

impl Apply<'_> {
    /// Asks these attempts to stop for a waiting index. Attempts that it may not preempt continue, and so do
    /// all of them if it does not wait any more.
    pub(crate) fn preempt(&mut self, at: IndexRef, tokens: &[Token]) -> Answer {
        let mut indices = self.end_slices(at, tokens) + self.stop_starved(at, tokens);
        let Some((mut tree, mut claim)) = self.claim_of(at).or_else(|| self.claim_of_growth(at)) else {
            return Ok(Reply::Changed { indices });
        };
        let mut refused = tokens.to_vec();
        loop {
            refused.retain(|token| {
                let stopped = self.stop_for_claim(&mut tree, &claim, at, *token);
                indices += u64::from(stopped == Some(true));
                stopped.is_none()
            });
            if refused.is_empty() {
                break;
            }
            // A stop in the claim's own queue, or in one beside it, can bring it within a quota above.
            let mut after_stops = self.tree_after_stops();
            // Each tree numbers the queues without settings as it meets them. Those have no quota to come within.
            if after_stops.number(tree.name(claim.queue)) != claim.queue {
                break;
            }
            let wider = claim.judged_again(&after_stops);
            if !wider.reaches_beyond(&claim) {
                break;
            }
            claim = wider;
        }
        Ok(Reply::Changed { indices })
    }

    /// Returns whether the attempt was newly asked to stop. `None` if the claim may not preempt it.
    fn stop_for_claim(
        &mut self,
        tree: &mut QueueTree,
        claim: &Claim,
        at: IndexRef,
        token: Token,
    ) -> Option<bool> {
        let attempt = self.state.live.get(&token)?;
        let job = self.state.jobs.get(&attempt.at.job)?;
        let queue = tree.number(&job.spec.queue);
        let resources = &job.common(attempt.at.task).resources;
        let workers = &self.state.workers;
        let in_use = InUse::of_attempt(attempt, resources, |id| workers.get(&id).map(|w| &w.spec));
        let asked = InUse::asked(resources, 1);
        let is_shielded = self.state.shield(&job.spec, attempt.at).is_some();
        let holder =
            Holder { queue, priority: job.spec.priority, is_shielded, asked: &asked, in_use: &in_use };
        let is_running = attempt.stop.is_none() && !attempt.is_storing() && attempt.at.job != at.job;
        let has_borrowed = self.state.seating(at).is_some_and(|seating| seating.has_lent_to(attempt));
        let yields = self.state.yields_from(attempt).is_some_and(|from| from <= self.stamp.tick)
            && self.waits_for_seats(at);
        let may_stop = is_running
            && self.state.queues.specs().is_preemptible(&job.spec.queue)
            && (yields
                || claim.is_accepted(tree, holder)
                || (has_borrowed && claim.may_recall(tree, holder)));
        if !may_stop {
            return None;
        }
        tree.give_back(queue, &job.user, &in_use);
        if yields {
            self.record_yield(token, at.job);
        }
        Some(self.stop_attempt(token, StopReason::Preemption(at.job)))
    }

    /// The quotas once all stopping attempts have ended. One that moves keeps its part.
    fn tree_after_stops(&self) -> QueueTree {
        let mut tree = self.state.queue_tree();
        let leaving = self.state.live().filter(|it| it.stop.is_some() || it.failed.is_some());
        for attempt in leaving.filter(|it| it.current_move().is_none()) {
            let Some(job) = self.state.jobs.get(&attempt.at.job) else { continue };
            let resources = &job.common(attempt.at.task).resources;
            let in_use = InUse::of_attempt(attempt, resources, |id| self.state.worker(id).map(|it| &it.spec));
            let queue = tree.number(&job.spec.queue);
            tree.give_back(queue, &job.user, &in_use);
        }
        tree
    }

    /// What a running gang asks for with its next worker.
    fn claim_of_growth(&self, at: IndexRef) -> Option<(QueueTree, Claim)> {
        let mover = self.growing_gang(at)?;
        let mut tree = self.state.queue_tree();
        let queue = tree.number(&mover.job.queue);
        let claim = Claim::of_quota(&tree, queue, InUse::asked(&mover.common.resources, 1));
        Some((tree, claim))
    }

    /// Asks those attempts to stop whose time slice can end for this index of their queue. An attempt that
    /// moves to other GPUs stops for its own index. Returns their number.
    fn end_slices(&mut self, at: IndexRef, tokens: &[Token]) -> u64 {
        let Some(spec) = self.state.jobs.get(&at.job).map(|job| job.spec.clone()) else { return 0 };
        let Some(slicing) = self.state.queues.specs().slicing(&spec.queue) else { return 0 };
        let waits = self.claim_of(at).is_some();
        let mut indices = 0;
        for token in tokens {
            let Some(attempt) = self.state.live.get(token) else { continue };
            let Some(job) = self.state.jobs.get(&attempt.at.job) else { continue };
            let is_rival = waits && job.spec.queue == spec.queue && job.spec.priority <= spec.priority;
            let (common, kept) = (job.common(attempt.at.task), self.state.checkpoints(attempt.at));
            let may_end = if self.state.rules().setbacks_are_exact() {
                slicing.may_end(attempt, common, kept, self.stamp.tick)
            } else {
                slicing.is_at_save(attempt, common, kept, self.stamp.tick)
            };
            if (is_rival || attempt.at == at) && may_end {
                let reason = if attempt.at == at { StopReason::Move } else { StopReason::Slice };
                indices += u64::from(self.stop_attempt(*token, reason));
            }
        }
        indices
    }

    /// What the index asks for, if it still waits.
    fn claim_of(&self, at: IndexRef) -> Option<(QueueTree, Claim)> {
        let job = self.state.jobs.get(&at.job).filter(|_| self.waits_for_seats(at))?;
        let common = job.common(at.task);
        let workers = common.gang.as_ref().map_or(1, |gang| u64::from(gang.min));
        let mut tree = self.state.queue_tree();
        let queue = tree.number(&job.spec.queue);
        let mut asked = InUse::asked(&common.resources, workers);
        if let Some(group) =
            job.spec.group_of(at.task).filter(|group| job.count_in(group, IndexState::Live) == 0)
        {
            asked = InUse::default();
            for no in &group.tasks {
                let seats = job.task(*no).indices.count(IndexState::Pending) * job.common(*no).ranks();
                asked.add(&InUse::asked(&job.common(*no).resources, seats.into()));
            }
        }
        let claim = Claim::new(&tree, queue, job.spec.priority, asked);
        Some((tree, claim))
    }
}
