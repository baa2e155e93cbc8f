//! Metrics that are not finite: the warning, and the rollback of a task with `guard`. The worker ends such an
//! attempt by itself, so no stop is needed here.

use crate::apply::{Apply, Removal};
use crate::jobs::job::Job;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin, REPEATED_MAX_MS};
use muster_model::jobs::flaw::{Flaw, JobFlaw, Remnant};
use muster_model::jobs::job::IndexState;
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::guard::{Course, Divergence};
use muster_model::training::protection::{Metrics, protect_before};

/// Writers of event files flush every 120 s by default. A value arrives at most this long after a save, ms.
const LAG_MAX_MS: u64 = 150_000;

impl Apply<'_> {
    /// Whether the step of a checkpoint may be that of metrics that lag behind its files.
    pub(super) fn metrics_may_lag(&self, at: IndexRef) -> bool {
        self.state.has_dir(at)
    }

    /// Records what a rank has found, as a warning of the job.
    pub(crate) fn note_divergence(&mut self, token: Token, found: &Divergence) -> Reply {
        let is_new = |attempt: &Attempt| found.replaces(attempt.progress.divergence.as_deref());
        if !self.state.live.get(&token).is_some_and(is_new) {
            return Reply::Done;
        }
        let Some(attempt) = self.state.live.get_mut(&token) else { return Reply::Done };
        attempt.progress.divergence = Some(Box::new(found.clone()));
        let at = attempt.at;
        let doubtful = first_doubtful(self.state.checkpoints(at), token, self.stamp.tick)
            .filter(|_| self.metrics_may_lag(at));
        // No marked save may follow: the rank saves nothing, or the attempt ends and releases what is held.
        if found.course != Course::NeverFinite
            && let Some(step) = found.step
            && let Some(kept) = self.state.checkpoints.get_mut(&at)
            && (found.rank > 0 || kept.iter().any(|it| it.protection.is_held))
        {
            protect_before(kept, doubtful.map_or(step, |it| it.min(step)), Metrics::of(&found.metric));
        }
        // After a resume from a spoiled checkpoint, the warning of the earlier attempt has the first step.
        let is_outdated = |one: &JobFlaw| {
            (one.task, one.index) == (at.task, Some(at.index))
                && matches!(&one.flaw, Flaw::NotFinite(old)
                    if found.course != Course::NeverFinite || old.metric != found.metric)
        };
        let job = self.job_mut(at.job);
        job.facts_mut().flaws.retain(|one| !is_outdated(one));
        job.record_by_course(at, Flaw::NotFinite(found.clone()));
        Reply::Done
    }

    /// Records what a rank has found until its end.
    pub(crate) fn note_last_divergence(&mut self, token: Token, remnants: &[Remnant]) {
        for remnant in remnants {
            if let Remnant::Flaw(Flaw::NotFinite(found)) = remnant {
                self.note_divergence(token, found);
            }
        }
    }

    /// The cause of an attempt that its guard has ended. It replaces even a success.
    pub(crate) fn guard_cause(&self, token: Token, cause: &Cause) -> Option<Cause> {
        let attempt = self.state.live.get(&token)?;
        let found = tripped(attempt).filter(|_| *cause != Cause::Cancelled && !attempt.is_outdated())?;
        Some(Cause::Contract(BadOutput::Flawed(Box::new(Flaw::NotFinite(found.clone())))))
    }

    /// A NaN also loses against other trials, and that verdict can be faster than the guard's. Withdraws it from
    /// an attempt that ends, and returns the guard's cause. A user's cancel stays.
    pub(crate) fn revoke_pruning(&mut self, token: Token) -> Option<Cause> {
        let attempt = self.state.live.get(&token).filter(|it| !it.is_outdated())?;
        let found = tripped(attempt)?.clone();
        let at = attempt.at;
        let job = self.state.jobs.get(&at.job)?;
        let trial = job.trial(at.task, at.index)?;
        if !trial.is_pruned || trial.is_dismissed || job.cancels(at.task) {
            return None;
        }
        let trial = self.job_mut(at.job).trial_mut(at.task, at.index);
        trial.is_pruned = false;
        trial.pruned_attempt = 0;
        Some(Cause::Contract(BadOutput::Flawed(Box::new(Flaw::NotFinite(found)))))
    }

    /// Removes the checkpoints that an ended attempt has spoiled, and those that only waited for its ranks.
    /// Returns `false` if spoiled ones stay, because they are all that is left of a long run.
    pub(crate) fn discard_spoiled(&mut self, attempt: &Attempt) -> bool {
        let (at, found) = (attempt.at, tripped(attempt));
        if found.is_none() && attempt.progress.committed.is_none() {
            return true;
        }
        let kept = self.state.checkpoints(at);
        let first = found.and_then(|found| found.step);
        // Checkpoints may count in another unit, such as tokens.
        let first = first.filter(|first| kept.iter().any(|it| it.step <= *first));
        let lagged = found.filter(|_| self.metrics_may_lag(at));
        let doubtful = lagged.and_then(|_| first_doubtful(kept, attempt.token, self.stamp.tick));
        let first = first.into_iter().chain(doubtful).min();
        let has_earlier = |step: u64| kept.iter().any(|it| it.step < step && !it.protection.is_set_aside);
        let memory = self.state.jobs.get(&at.job).and_then(|job| job.task(at.task).indices.memory(at.index));
        let is_again = memory.is_some_and(|memory| memory.rollbacks > 0);
        let has_good = kept.iter().any(|it| {
            it.saver() == attempt.token
                && !it.protection.mark.is_spoiled
                && first.is_none_or(|first| it.step < first)
        });
        let has_misled = !has_good && lagged.is_some_and(|found| is_at_once(attempt, found, is_again));
        let misleading = attempt.progress.resumed.filter(|step| has_misled && has_earlier(*step));
        let is_spoiled = |it: &Checkpoint| {
            let is_late = it.saver() == attempt.token && first.is_some_and(|first| it.step >= first);
            let is_bad = it.protection.mark.is_spoiled || misleading == Some(it.step) || is_late;
            is_bad && !it.protection.is_skipped
        };
        let good = kept.iter().position(is_spoiled).unwrap_or(kept.len());
        let has_none_left = kept[..good].iter().all(|it| it.protection.is_skipped);
        if has_none_left && kept.last().is_some_and(|newest| newest.worked_ms >= REPEATED_MAX_MS) {
            return false;
        }
        if good == kept.len() && !kept.iter().any(|it| it.protection.is_held) {
            return true;
        }
        let before_last_good = kept[..good.saturating_sub(1)].iter();
        let waiting: Vec<_> =
            before_last_good.filter(|it| it.protection.is_held).map(ObjectOrigin::of).collect();
        let may_lag = self.metrics_may_lag(at);
        self.retire_checkpoints(at, good);
        if good == 0 {
            return true;
        }
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return true };
        kept.iter_mut().for_each(|it| it.protection.is_held = false);
        if may_lag {
            // One of the newest may be held too. And a bad value that was never flushed shows only after a resume.
            hold_last_good(kept);
            self.rotate(at);
        } else {
            self.state.remove_checkpoints(at, Removal::Superseded, |_, it| {
                waiting.contains(&ObjectOrigin::of(it)) && !it.is_protected()
            });
        }
        true
    }
}

/// Keeps the last checkpoint that is known to be good, and the next one, which takes its place when the metrics
/// have caught up. The mark of the newest one has the first step that is not known to be good.
pub(super) fn hold_last_good(kept: &mut [Checkpoint]) {
    let Some(step) = kept.last().and_then(|newest| newest.protection.mark.step) else { return };
    let Some(next) = kept.iter().position(|it| it.step >= step && !it.protection.is_set_aside) else {
        return;
    };
    for checkpoint in &mut kept[next.saturating_sub(1)..=next] {
        checkpoint.protection.is_held = true;
    }
}

/// The first checkpoint of an attempt that may have a bad value that arrives `now`, whatever its step says:
/// no good value is known to have followed it.
fn first_doubtful(kept: &[Checkpoint], token: Token, now: Tick) -> Option<u64> {
    let from = kept.last().filter(|newest| newest.saver() == token)?.protection.mark.step?;
    let is_doubtful = |it: &&Checkpoint| {
        let mark = it.protection.mark;
        it.saver() == token
            && it.step >= from
            && mark.step.is_some()
            && mark.turned.is_empty()
            && now.since(it.committed.tick) < LAG_MAX_MS
    };
    kept.iter().find(is_doubtful).map(|it| it.step)
}

/// Whether the bad value came with the first step after the resume. `is_again`: the attempt follows a rollback.
fn is_at_once(attempt: &Attempt, found: &Divergence, is_again: bool) -> bool {
    let Some((bad, resumed)) = found.step.zip(attempt.progress.resumed) else { return false };
    let steps = attempt.remnants.iter().find_map(|remnant| match remnant {
        Remnant::Resume(news) => news.bearing.steps,
        _ => None,
    });
    // Some programs repeat their history, so that their first steps tell nothing.
    steps.map_or(is_again, |steps| bad < steps.second || (is_again && bad <= resumed.saturating_add(1)))
}

fn tripped(attempt: &Attempt) -> Option<&Divergence> {
    attempt.progress.divergence.as_deref().filter(|found| found.course == Course::Guarded)
}

/// Counts a rollback of an index that its guard has failed, if one is left. Returns its next state, and why.
/// `is_clean`: no spoiled checkpoint is kept.
pub(super) fn roll_back(
    job: &mut Job,
    at: IndexRef,
    resumes: Option<u64>,
    is_clean: bool,
) -> (IndexState, Option<String>) {
    let most = job.common(at.task).process.guard.as_deref().map_or(0, |guard| guard.rollbacks);
    let memory = job.remember(at.task, at.index);
    if is_clean && memory.rollbacks < most {
        memory.rollbacks += 1;
        let to = resumes.map_or_else(|| "the beginning".to_owned(), |step| format!("step {step}"));
        let reason = format!("`guard` has rolled back to {to} (rollback {} of {most})", memory.rollbacks);
        return (IndexState::Pending, Some(reason));
    }
    let used = if most > 0 && is_clean { format!(" after rollback {most} of {most}") } else { String::new() };
    let next = resumes.filter(|_| is_clean).map_or_else(
        || "no checkpoint from before the NaN is kept".to_owned(),
        |step| format!("`muster rerun {} --from-step {step}` continues from before the NaN", at.job),
    );
    (IndexState::Failed, Some(format!("`guard` has failed the task{used}; {next}")))
}

/// Removes the warning about a guard without values unless all ranks have it. Often only one reports metrics.
pub(super) fn drop_unguarded(attempt: &Attempt, flaws: &mut Vec<Flaw>) {
    let silent = attempt.remnants.iter().filter(|it| matches!(it, Remnant::Flaw(Flaw::Unguarded { .. })));
    if silent.count() < attempt.seats.len() {
        flaws.retain(|flaw| !matches!(flaw, Flaw::Unguarded { .. }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, stored};
    use muster_model::command::{Command, Report, ReportKind};
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::checkpoint::Saved;
    use muster_model::training::protection::Mark;

    const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };

    #[test]
    fn nan_protection_outlasts_metrics_that_recover_or_were_never_finite() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).keep(1));
        let token = test.place(AT, &[]).expect("placed");
        let is_nan = |name| Mark { not_finite: Metrics::of(name), ..Mark::default() };
        for step in 1..=40 {
            let turns = |name| Mark { turned: Metrics::of(name), step: Some(step), ..is_nan(name) };
            let all =
                [(step % 3 == 0, turns("norm")), (step == 11, turns("loss")), (step > 11, is_nan("loss"))];
            let mark = all.into_iter().filter(|it| it.0).map(|it| it.1).fold(is_nan("bleu"), Mark::with);
            assert!(test.save(1, token, 0, AT, Saved { mark, ..stored(step, 1) }));
        }
        assert_eq!(test.kept(AT), [10, 35, 38, 40]);
    }

    #[test]
    fn nan_that_lasts_is_not_hidden_by_indices_that_have_recovered() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).array(6, None));
        for index in 0..6 {
            let at = IndexRef { index, ..AT };
            let token = test.place(at, &[]).expect("placed");
            let course = if index == 5 { Course::Lasting } else { Course::Recovered };
            let found = Divergence { metric: "loss".into(), step: Some(3), rank: 0, course };
            test.apply(Command::NoteDivergence { token: Token(token), found });
            test.end(token, at, Outcome::Exit(0));
        }
        let job = test.state.job(AT.job).expect("there");
        let named: Vec<u32> = job.distinct_flaws().filter_map(|(one, _)| one.index).collect();
        assert_eq!(named, [0, 5]);
        assert_eq!(job.success_text().matches("warning").count(), 2);
    }

    #[test]
    fn nan_that_arrives_late_finds_the_last_checkpoint_that_is_known_to_be_good() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).keep(2).dir());
        let token = test.place(AT, &[]).expect("placed");
        test.start(1, token, AT);
        for step in 1..=8 {
            let mark = Mark { has_metrics: true, step: Some(step.min(3)), ..Mark::default() };
            assert!(test.save(1, token, 0, AT, Saved { mark, ..stored(step, 1) }));
        }
        assert!(test.kept(AT).contains(&2), "{:?}", test.kept(AT));
        let found = Divergence { metric: "loss".into(), step: Some(39), rank: 0, course: Course::Guarded };
        test.apply(Command::NoteDivergence { token: Token(token), found });
        test.end(token, AT, Outcome::Signal(9));
        assert_eq!(test.kept(AT).last(), Some(&2));
    }

    #[test]
    fn end_of_an_attempt_keeps_the_newest_checkpoints_and_the_last_good_one() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]).keep(2).dir());
        let token = test.place(AT, &[]).expect("placed");
        test.start(1, token, AT);
        for step in 1..=5 {
            let mark = Mark { has_metrics: true, step: Some(step.min(4)), ..Mark::default() };
            assert!(test.save(1, token, 0, AT, Saved { mark, ..stored(step, 1) }));
        }
        test.end(token, AT, Outcome::Signal(9));
        assert_eq!(test.kept(AT), [3, 4, 5]);
    }

    #[test]
    fn nan_of_a_rank_that_saves_nothing_protects_a_checkpoint() {
        let mut test = TestState::with_worker(0);
        test.register("w2", 0, "a", &[]);
        test.submit(&TestJob::new().task(&[]).workers(2, 2).keep(2));
        let token = test.gang(AT, &[1, 2]).expect("placed");
        let report = |test: &mut TestState, kind: ReportKind| {
            for (worker, rank) in [(1, 0), (2, 1)] {
                test.report(worker, Report { token: Token(token), rank, at: AT, kind: kind.clone() });
            }
        };
        report(&mut test, ReportKind::Running);
        let mark = Mark { has_metrics: true, ..Mark::default() };
        for step in 1..=7 {
            assert!(test.save(1, token, 0, AT, Saved { mark, single: true, ..stored(step, 1) }));
        }
        let found = Divergence { metric: "loss".into(), step: Some(3), rank: 1, course: Course::Lasting };
        test.apply(Command::NoteDivergence { token: Token(token), found });
        let outcome = Outcome::Exit(0);
        report(
            &mut test,
            ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() },
        );
        assert_eq!(test.kept(AT), [2, 6, 7]);
    }
}
