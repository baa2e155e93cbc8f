//! Compares the trials of searches with `stop_early`. Workers repeat the curves of running trials, and the
//! state has those of ended attempts, so a new leader reaches the same verdicts.

use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::job::IndexState;
use muster_model::search::curve::Curve;
use muster_model::search::trial::Trial;
use muster_model::training::vitals::Vitals;
use muster_scheduler::View;
use muster_state::Delta;
use std::collections::BTreeMap;

/// Number of succeeded trials with which the others are compared.
const RIVALS_MAX: usize = 32;

/// The trials of one search. Those that failed or were pruned cannot win, so they are no rivals.
#[derive(Default)]
struct Trials {
    /// The best ones, with their indices.
    succeeded: Vec<(u32, Curve)>,
    /// The earlier attempts of trials that have not ended.
    earlier: BTreeMap<u32, Trial>,
    /// The lowest rank that reports the metric, and the whole curve.
    running: BTreeMap<Token, (usize, Curve)>,
}

#[derive(Default)]
pub(crate) struct Pruning {
    searches: BTreeMap<JobId, BTreeMap<TaskNo, Trials>>,
    /// Verdicts for the next proposal. If that is lost, the next vitals repeat them.
    pub verdicts: Vec<Command>,
}

impl Pruning {
    /// `view` still has the state before `delta`.
    pub fn on_delta(&mut self, view: &View, delta: &mut Delta) {
        for (at, state, trial) in delta.trials.drain(..) {
            let trials = self.searches.entry(at.job).or_default().entry(at.task).or_default();
            trials.earlier.remove(&at.index);
            trials.succeeded.retain(|(index, _)| *index != at.index);
            if state == IndexState::Succeeded {
                let lowest = |curve: &Curve| curve.at(f64::INFINITY);
                let place = trials.succeeded.partition_point(|it| lowest(&it.1) <= lowest(&trial.curve));
                trials.succeeded.insert(place, (at.index, trial.curve));
                trials.succeeded.truncate(RIVALS_MAX);
            } else if !state.is_terminal() {
                trials.earlier.insert(at.index, trial);
            }
        }
        if self.searches.is_empty() {
            return;
        }
        for (token, live) in &delta.live {
            if live.as_ref().is_none_or(|live| live.attempt.stop.is_some())
                && let Some(at) = view.live.get(token).map(|old| old.attempt.at)
                && let Some(trials) = self.searches.get_mut(&at.job).and_then(|all| all.get_mut(&at.task))
            {
                trials.running.remove(token);
            }
        }
        for job in delta.jobs.iter().filter(|job| job.spec.is_none()) {
            self.searches.remove(&job.id);
        }
    }

    pub fn on_vitals(&mut self, view: &View, worker: WorkerId, vitals: &mut [Vitals]) {
        for one in vitals {
            let verdict = one.curve.take().and_then(|curve| self.judge(view, worker, one.token, *curve));
            self.verdicts.extend(verdict);
        }
    }

    fn judge(&mut self, view: &View, worker: WorkerId, token: Token, mut curve: Curve) -> Option<Command> {
        let attempt = &view.live.get(&token)?.attempt;
        let (at, rank) = (attempt.at, attempt.seat_on(worker)?.0 as usize);
        let search = view.job(at.job)?.spec.task(at.task)?.search()?;
        let first_step = search.stops_from?;
        let trials = self.searches.entry(at.job).or_default().entry(at.task).or_default();
        if attempt.stop.is_some() || trials.running.get(&token).is_some_and(|known| known.0 < rank) {
            return None;
        }
        let earlier = trials.earlier.get(&at.index);
        if attempt.progress.resumed.is_some() {
            curve = earlier.map(|trial| trial.curve.clone()).unwrap_or_default().continued(&curve);
        }
        trials.running.remove(&token);
        let rivals = trials.succeeded.iter().map(|it| &it.1).chain(trials.running.values().map(|it| &it.1));
        let may_stop = earlier.is_none_or(|it| !it.is_continued) && curve.step() >= Some(first_step as f64);
        if may_stop && curve.loses(search, rivals) {
            return Some(Command::Prune { token, curve });
        }
        trials.running.insert(token, (rank, curve));
        None
    }
}
