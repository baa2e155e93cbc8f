//! State changes: the leader's view learns them, and every part reacts to what has changed.

use crate::step::Leader;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::batch_change::Reach;
use muster_model::workers::instruction::Instruction;
use muster_state::Delta;
use muster_state::rows::SignalOrder;
use std::collections::BTreeSet;

/// What changed about live attempts.
#[derive(Default)]
struct AttemptChanges {
    /// Ranks that ended, with their workers.
    ended: Vec<(Token, u32, WorkerId)>,
    /// Attempts that committed a checkpoint.
    committed: Vec<Token>,
    /// Attempts that a move asks to save.
    requested: Vec<Token>,
    /// Attempts of which only a rank, the progress or the readiness has changed. Their workers need no new
    /// instructions.
    same: BTreeSet<Token>,
}

impl Leader {
    /// The log was applied, and this is what changed.
    pub(crate) fn on_delta(&mut self, now: u64, mut delta: Delta) {
        if self.term.is_none() {
            return;
        }
        // The log's tick is authoritative. After an election it may stand still for a while, so the estimate
        // starts from it again.
        self.tick_at = now;
        self.timers.wake = delta.wake;
        self.timers.budgets_due = delta.budgets_due;
        for when in delta.whens.drain(..) {
            self.conditions.on_due(when.job, when.task, when.facts);
        }
        self.lookups.on_due(delta.lookups.drain(..));
        // 1. Compare with the view while it still shows the old state.
        self.services.on_delta(&self.view, &mut delta);
        self.pruning.on_delta(&self.view, &mut delta);
        let attempts = self.compare_attempts(&delta);
        let noticed = self.compare_workers(now, &delta);
        let live: Vec<Token> = delta.live.iter().filter(|(_, l)| l.is_some()).map(|(t, _)| *t).collect();
        let workers: Vec<WorkerId> = delta.workers.iter().map(|(id, _)| *id).collect();
        let signals = std::mem::take(&mut delta.signals);
        let groups = crate::training::group_peers::changed(&self.view, &delta);
        let asked = self.new_questions(&delta);
        // 2. Learn the new state.
        self.view.learn(delta);
        self.prepared_totals.clear();
        self.must_plan = true;
        // 3. React to the changes.
        groups.into_iter().for_each(|id| self.group_peers.on_changed(&self.view, id));
        for id in workers {
            self.scaling.on_worker_changed(&self.view, id);
            self.reports.on_worker_changed(&self.view, id);
            self.sessions.on_worker_changed(&mut self.view, id);
            self.gpu_health.on_worker_changed(&self.view, &mut self.sessions, id);
        }
        for (token, rank, worker) in attempts.ended {
            self.on_rank_ended(token, rank, worker);
        }
        attempts.committed.into_iter().for_each(|token| self.on_checkpoint_committed(token));
        // Notices come before the instructions to stop, because the worker weighs all of its attempts
        // together.
        let tick = self.tick(now);
        for worker in noticed {
            self.preemption.send_changed(&self.view, &mut self.sessions, worker, tick);
        }
        for token in live {
            self.timeouts.on_changed(&self.view, token);
            if !attempts.same.contains(&token) {
                self.instruct(token);
            }
        }
        asked.into_iter().for_each(|(worker, token)| self.send_question(worker, token));
        attempts.requested.into_iter().for_each(|token| self.request_save_of_all_ranks(token));
        signals.into_iter().for_each(|order| self.send_signal(order));
    }

    /// Sends a user's signal to the connected workers of an attempt. Others never get it.
    fn send_signal(&mut self, SignalOrder { token, signal, number, reach }: SignalOrder) {
        let Some(live) = self.view.live.get(&token) else { return };
        for worker in live.attempt.seats.iter().map(|seat| seat.worker) {
            let instruction = match reach {
                Reach::All => Instruction::Signal { token, signal, number },
                _ => Instruction::SignalPart { token, signal, number, reach },
            };
            self.sessions.send_to(worker, instruction);
        }
    }

    fn compare_attempts(&mut self, delta: &Delta) -> AttemptChanges {
        let mut changes = AttemptChanges::default();
        for (token, live) in &delta.live {
            let Some(old) = self.view.live.get(token).map(|l| &l.attempt) else { continue };
            let new = live.as_ref().map(|l| &l.attempt);
            if let Some(new) = new {
                let is_smaller = !new.ranks.is_empty()
                    || new.progress != old.progress
                    || new.verdicts.readiness != old.verdicts.readiness;
                let is_discarded = new.verdicts.is_discarded() != old.verdicts.is_discarded();
                if is_smaller && !is_discarded && (new.state, new.stop) == (old.state, old.stop) {
                    changes.same.insert(*token);
                }
                if new.open_save_request() != old.open_save_request() {
                    changes.requested.push(*token);
                }
                if new.progress.last_save() != old.progress.last_save() {
                    changes.committed.push(*token);
                }
            }
            let has_ended = |rank| new.is_none_or(|new| new.has_ended(rank));
            let ranks = (0..).zip(&old.seats).filter(|(rank, _)| !old.has_ended(*rank) && has_ended(*rank));
            changes.ended.extend(ranks.map(|(rank, seat)| (*token, rank, seat.worker)));
            if live.is_none() {
                self.timeouts.on_ended(&self.view, *token);
                self.stalls.on_ended(*token);
            }
        }
        changes
    }

    /// Returns the workers whose preemption notice has changed.
    fn compare_workers(&mut self, now: u64, delta: &Delta) -> Vec<WorkerId> {
        let mut noticed = Vec::new();
        for (id, new) in &delta.workers {
            let old = self.view.workers.get(id).map(|w| &*w.worker);
            self.leases.on_worker_changed(*id, old, new.as_ref(), now);
            self.replacements.on_worker_changed(*id, new.as_ref());
            let (Some(old), Some(new)) = (old, new) else { continue };
            if new.notice != old.notice && new.incarnation == old.incarnation {
                self.preemption.on_changed(&self.sessions, *id, old, new);
                noticed.push(*id);
            }
        }
        noticed
    }
}
