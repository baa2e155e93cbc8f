//! Stops, restarts and ends the groups of a scenario, as `apply` does after each command.

use super::Scenario;
use crate::forecast::Holder;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::StopReason;
use muster_model::time::Tick;
use muster_model::training::group::{GroupId, STARVED_MS};
use muster_model::training::seating::KEEP_MS;
use muster_state::{Delta, GroupEnd, TaskDelta};
use std::collections::BTreeSet;

impl Scenario<'_> {
    /// Applies a delta to the view, and then what follows from it for groups.
    pub(super) fn learn(&mut self, delta: Delta) {
        let changed = delta.live.iter().take_while(|_| !self.groups.is_empty());
        let attempts =
            changed.filter_map(|(token, live)| live.as_ref().or_else(|| Some(&**self.view.live.get(token)?)));
        let groups: BTreeSet<GroupId> =
            attempts.filter_map(|it| self.view.group_id(it.attempt.at.job, it.attempt.at.task)).collect();
        self.view.learn(delta);
        for id in groups {
            let mut delta = Delta { tick: self.now, ..Delta::default() };
            if self.view.groups.get(&id).is_some_and(|group| group.live.is_empty()) {
                self.settle_group(id, &mut delta);
            } else {
                self.stop_peers(id, &mut delta);
            }
            self.view.learn(delta);
        }
    }

    /// An attempt of a group ends. One that has failed is assumed to have a retry left.
    pub(super) fn on_peer_end(&mut self, token: Token, delta: &mut Delta) {
        let Some(attempt) = self.view.live.get(&token).map(|live| &live.attempt) else { return };
        let at = attempt.at;
        let Some(id) = self.view.group_id(at.job, at.task) else { return };
        let is_needed = self.is_needed(at);
        let Some(run) = self.groups.get_mut(&id) else { return };
        if !attempt.is_cut() {
            run.on_success(at);
        } else if attempt.stop == Some(StopReason::Cancel) {
            run.on_cancel(at, is_needed);
        } else {
            let has_timed_out = attempt.stop == Some(StopReason::Timeout);
            if let Some(timed_out) = self.view.groups.get_mut(&id).map(|group| &mut group.state.timed_out) {
                timed_out.remove(&at);
                timed_out.extend(has_timed_out.then_some(at));
            }
            self.displaced.insert(at);
            delta.returned.push((at, self.now));
            return;
        }
        self.view.groups.entry(id).and_modify(|group| group.state.ended += 1);
    }

    /// Records both groups if the victim stops for the index `at` to end a deadlock.
    pub(super) fn record_deadlock(&mut self, at: IndexRef, victim: Token) {
        let Some(own) = self.starved_group(at) else { return };
        let rival = self.view.live.get(&victim).and_then(|live| self.starved_group(live.attempt.at));
        if let Some(rival) = rival {
            self.outcome.deadlocked.extend([own, rival]);
        }
    }

    /// The group of the index, if it has been starved for long enough to stop.
    fn starved_group(&self, at: IndexRef) -> Option<GroupId> {
        let id = self.view.group_id(at.job, at.task)?;
        let since = self.view.groups.get(&id)?.state.starved_since?;
        (since.plus(STARVED_MS) <= self.now).then_some(id)
    }

    fn is_needed(&self, at: IndexRef) -> bool {
        self.view.task_of(at).is_some_and(|(_, common)| common.restarts_group())
    }

    fn stop_peers(&mut self, id: GroupId, delta: &mut Delta) {
        let Some((group, run)) = self.view.groups.get(&id).zip(self.groups.get(&id)) else { return };
        let attempts = || group.live.iter().filter_map(|token| Some(&self.view.live.get(token)?.attempt));
        let mut state = group.state.clone();
        state.is_stopping |= run.end.is_some() || attempts().any(|it| it.is_cut() && self.is_needed(it.at));
        state.starved_since = None;
        if !group.state.is_stopping {
            state.kept_until = Tick(0);
        }
        let running = attempts().filter(|it| state.is_stopping && !it.is_cut() && !it.is_storing());
        let tokens: Vec<Token> = running.map(|it| it.token).collect();
        for token in tokens {
            self.stop(token, StopReason::Group, delta);
        }
        delta.groups.push((id, state));
    }

    /// The last attempt of the group has ended.
    fn settle_group(&mut self, id: GroupId, delta: &mut Delta) {
        let Some((group, run)) = self.view.groups.get_mut(&id).zip(self.groups.get_mut(&id)) else { return };
        let state = &mut group.state;
        let was_stopping = std::mem::take(&mut state.is_stopping);
        state.starved_since = None;
        let Some(end) = run.end else {
            let again = if was_stopping { run.restart() } else { Vec::new() };
            state.ended = state.ended.saturating_sub(again.len() as u32);
            state.kept_until = state.kept_until.min(self.now.plus(KEEP_MS));
            delta.returned.extend(again.iter().map(|at| (*at, self.now)));
            self.displaced.extend(again);
            return;
        };
        state.kept_until = Tick(0);
        let tasks = &self.view.jobs[&id.job].spec.groups[id.number as usize].tasks;
        for &no in tasks {
            delta.tasks.push(TaskDelta {
                job: id.job,
                first: no,
                last: no,
                ranges: Vec::new(),
                delayed: Vec::new(),
            });
            if matches!(end, GroupEnd::Done(_)) {
                self.progress.on_end(id.job, no, &mut delta.tasks);
            }
        }
        // The end of the tasks that it has stopped is known now.
        let is_other = |holder: &Holder| holder.job != id.job || tasks.binary_search(&holder.task).is_err();
        self.outcome.unknown_on.retain(|_, holder| is_other(holder));
        self.outcome.unknown_of.retain(|_, holder| is_other(holder));
    }
}
