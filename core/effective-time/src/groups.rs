//! The groups in the document of a job, each with the effective time of its indices together.

mod interruptions;
mod stored;

use self::interruptions::{Interruption, has_crashed};
use crate::index::{IndexAttempts, SHOWN_MAX, rounded, sums};
use crate::peer_work::PeerWork;
use crate::silences::PastSilences;
use muster_documents::{EffectiveTimeDoc, GroupDoc, InterruptionDoc, TaskDoc, TimePartDoc, user_index};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::InUse;
use muster_model::time::Tick;
use muster_model::training::group::{RELATED_MS, TaskGroup};
use muster_state::{History, Job, State};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of groups in a document.
const GROUPS_MAX: usize = 20;
/// The cause of an attempt that was stopped while its group succeeded.
pub const FINISHED: &str = "stopped because its group had finished";

/// All ended attempts of some groups. The lists of their tasks can have gaps.
pub type GroupHistory = BTreeMap<IndexRef, Vec<History>>;

/// The numbers of the groups that a document with these tasks has.
pub fn listed(spec: &JobSpec, tasks: &[TaskNo]) -> Vec<u32> {
    let numbers: BTreeSet<u32> = tasks.iter().filter_map(|no| Some(spec.role_of(*no)?.number)).collect();
    numbers.into_iter().take(GROUPS_MAX).collect()
}

/// Whether there is an interruption to explain or to price.
pub fn has_interruption(history: &GroupHistory) -> bool {
    history.values().flatten().any(|it| has_crashed(it) || it.cause.is_interruption())
}

/// The attempts of all indices of a group.
pub struct GroupAttempts<'a> {
    state: &'a State,
    job: &'a Job,
    group: &'a TaskGroup,
    now: Tick,
    /// In the order of the tasks.
    indices: Vec<IndexAttempts<'a>>,
    peers: PeerWork,
    /// The result of `ends_after_success`, which each task needs.
    after_success: OnceCell<BTreeSet<Token>>,
}

impl<'a> GroupAttempts<'a> {
    pub fn new(
        state: &'a State,
        job: &'a Job,
        group: &'a TaskGroup,
        history: &'a GroupHistory,
        silences: &PastSilences,
        now: Tick,
    ) -> Self {
        let mut indices = Vec::new();
        for no in &group.tasks {
            for at in (0..job.task(*no).indices.len()).map(|i| IndexRef::new(job.id, *no, i)) {
                indices.push(IndexAttempts::new(state, at, history.get(&at).into_iter().flatten()));
            }
        }
        let mut peers = PeerWork::new(indices.iter().flat_map(|index| index.ended.iter().copied()));
        let shows_restart = |it: &&History| {
            it.retried
                && (job.common(it.at.task).restarts_group() || it.cause == Cause::Evicted(StopReason::Group))
        };
        let ended = indices.iter().flat_map(|index| index.ended.iter().copied());
        peers.restarts = ended.filter(shows_restart).map(|it| it.ended.tick).collect();
        peers.has_parents = group.tasks.iter().any(|no| !job.spec.tasks[no.0 as usize].needs.is_empty());
        peers.silences.clone_from(silences);
        peers.is_live = indices.iter().any(IndexAttempts::is_live);
        peers.set_outages(indices.iter().flat_map(|index| index.outages(state, job, now)).collect());
        Self { state, job, group, now, indices, peers, after_success: OnceCell::new() }
    }

    fn indices_of(&self, no: TaskNo) -> &[IndexAttempts<'a>] {
        let first = self.indices.partition_point(|it| it.at.task < no);
        &self.indices[first..self.indices.partition_point(|it| it.at.task <= no)]
    }

    /// The effective time of one index, if it is in this group and trains.
    pub fn of_index(&self, at: IndexRef) -> Option<Box<EffectiveTimeDoc>> {
        let index =
            self.indices.iter().find(|it| it.at == at).filter(|it| it.has_saves() || it.has_steps())?;
        index.document(self.state, self.job, &self.peers, self.now).map(Box::new)
    }

    pub fn document(&self) -> GroupDoc {
        let name = |no: &TaskNo| self.job.spec.tasks[no.0 as usize].name.to_string();
        let tasks = &self.group.tasks;
        GroupDoc {
            name: self.group.name.clone(),
            tasks: tasks.iter().map(name).collect(),
            ends_with: self.group.ends_with.as_ref().map(name),
            replace: tasks.iter().filter(|no| !self.job.common(**no).restarts_group()).map(name).collect(),
            effective_time: self.effective_time(),
        }
    }

    /// The tasks whose progress is that of the group. A coordinator runs well while nothing trains.
    fn training_tasks(&self) -> BTreeSet<TaskNo> {
        let with = |has: fn(&IndexAttempts<'a>) -> bool| -> BTreeSet<TaskNo> {
            self.indices.iter().filter(|index| has(index)).map(|index| index.at.task).collect()
        };
        let last = self.group.ends_with.into_iter().collect();
        let choices = [with(IndexAttempts::has_saves), with(IndexAttempts::has_steps), last];
        choices.into_iter().find(|tasks| !tasks.is_empty()).unwrap_or_else(|| with(|_| true))
    }

    /// The note for a failed task of the group that has outlived another one.
    pub fn early_exit_note(&self, no: TaskNo) -> Option<String> {
        if self.job.task(no).indices.count(IndexState::Failed) == 0 {
            return None;
        }
        let last =
            || self.indices.iter().filter_map(|index| index.ended.iter().copied().max_by_key(|it| it.number));
        let failed = last().filter(|it| it.at.task == no).map(|it| it.ended.tick).max()?;
        let early = last().find(|it| {
            it.at.task != no
                && it.cause == Cause::Exit(0)
                && it.asked.is_none()
                && it.ended.tick <= failed.plus(RELATED_MS)
        })?;
        let name = &self.job.spec.task(early.at.task)?.name;
        Some(format!(
            "{name} of its group had exited with code 0, which is a success and restarts nothing; if this task \
             needs {name}, let that exit with an error when it ends early"
        ))
    }

    /// The GPUs of one index, in thousandths.
    fn gpu_milli(&self, no: TaskNo) -> u64 {
        let common = self.job.common(no);
        InUse::asked(&common.resources, common.ranks().into()).gpu_milli
    }

    /// Adds the lost GPU time of those attempts of a task for which only their group can tell it.
    pub fn add_losses(&self, no: TaskNo, doc: &mut TaskDoc) {
        let milli = self.gpu_milli(no);
        if milli == 0 || self.group.tasks.binary_search(&no).is_err() {
            return;
        }
        let mut by_token: BTreeMap<u64, u64> = BTreeMap::new();
        for index in self.indices_of(no) {
            let lost_ms = index.lost_ms(self.state, self.job, &self.peers, self.now);
            let interrupted = index.ended.iter().filter(|it| it.cause.is_interruption());
            by_token.extend(interrupted.filter_map(|it| Some((it.token.0, *lost_ms.get(&it.number)?))));
        }
        for attempt in doc.attempts.iter_mut().filter(|it| it.lost_gpu_ms.is_none()) {
            attempt.lost_gpu_ms =
                by_token.get(&attempt.token).map(|ms| ms.saturating_mul(milli) / 1_000).filter(|ms| *ms > 0);
        }
    }

    /// The task with its index, as in `replica[2]`.
    fn index_name(&self, at: IndexRef) -> String {
        let spec = &self.job.spec;
        let number = user_index(spec, at.task, at.index).map_or_else(String::new, |i| format!("[{i}]"));
        format!("{}{number}", spec.tasks[at.task.0 as usize].name)
    }

    fn effective_time(&self) -> Option<EffectiveTimeDoc> {
        let training = self.training_tasks();
        let mut weighted = Vec::new();
        let mut serving = Vec::new();
        let mut all = Vec::new();
        let mut omitted = 0;
        for index in &self.indices {
            let Some(mut doc) = index.document(self.state, self.job, &self.peers, self.now) else { continue };
            let no = index.at.task;
            let common = self.job.common(no);
            let task = self.index_name(index.at);
            all.extend(doc.interruptions.drain(..).map(|own| Interruption {
                ended: index.ended.iter().copied().rfind(|it| it.number == own.attempt),
                is_replaced: !common.restarts_group(),
                doc: InterruptionDoc { task: Some(task.clone()), ..own },
            }));
            omitted += doc.interruptions_omitted;
            let milli = self.gpu_milli(no);
            let weight = milli.max(common.ranks().into()) as f64;
            if training.contains(&no) {
                weighted.push((weight, doc));
            } else if milli > 0 || !common.restarts_group() {
                serving.push((weight, doc));
            }
        }
        let after_success = self.ends_after_success();
        all.retain(|it| it.ended.is_none_or(|ended| !after_success.contains(&ended.token)));
        self.add_passed_losses(&mut all);
        let trained = mean(&weighted).effective_seconds;
        weighted.extend(serving.into_iter().map(|(weight, doc)| (weight, capped(doc, trained))));
        let (unjudged, judged): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.ended.is_some_and(stored::is_unjudged));
        let mut interruptions = self.by_guessed_cause(unjudged);
        interruptions.extend(self.by_verdict(judged));
        interruptions.sort_by(|a, b| a.time.cmp(&b.time));
        let earlier = interruptions.len().saturating_sub(SHOWN_MAX);
        (!weighted.is_empty()).then(|| EffectiveTimeDoc {
            interruptions: interruptions.split_off(earlier),
            interruptions_omitted: omitted + earlier as u64,
            ..mean(&weighted)
        })
    }
}

/// The time of an index that works for the training, which was effective for `trained` seconds. Beyond that, the
/// index has only waited for it.
fn capped(mut doc: EffectiveTimeDoc, trained: f64) -> EffectiveTimeDoc {
    let seconds = doc.effective_seconds - trained;
    // Programs do not start and end at exactly the same moment.
    if seconds >= 1.0
        && let Some(part) = doc.parts.iter_mut().find(|part| part.kind == "effective")
    {
        let usd = part.usd.map(|usd| rounded(usd * seconds / part.seconds));
        part.usd = part.usd.zip(usd).map(|(all, moved)| rounded(all - moved));
        part.seconds = trained;
        doc.effective_seconds = trained;
        doc.parts.push(TimePartDoc { kind: "stall".to_owned(), seconds, usd });
    }
    // Only the training needs steps.
    EffectiveTimeDoc { without_steps: true, attempts_without_steps: 0, ..doc }
}

/// The weighted mean of the times, and the sum of the costs.
fn mean(all: &[(f64, EffectiveTimeDoc)]) -> EffectiveTimeDoc {
    let whole: f64 = all.iter().map(|(weight, _)| weight).sum();
    let mut sum = EffectiveTimeDoc { without_steps: true, ..EffectiveTimeDoc::default() };
    for (weight, doc) in all {
        let share = |seconds: f64| rounded(seconds * weight / whole);
        sum.effective_seconds = rounded(sum.effective_seconds + share(doc.effective_seconds));
        sum.total_seconds = rounded(sum.total_seconds + share(doc.total_seconds));
        sum.delay_seconds = rounded(sum.delay_seconds + share(doc.delay_seconds));
        sum.parts.extend(doc.parts.iter().map(|it| TimePartDoc { seconds: share(it.seconds), ..it.clone() }));
        sum.first_attempt = sum.first_attempt.max(doc.first_attempt);
        sum.without_steps &= doc.without_steps;
        sum.attempts_without_steps += doc.attempts_without_steps;
    }
    let parts = sums(&sum.parts);
    let percent = rounded(100.0 * sum.effective_seconds / sum.total_seconds.max(0.001));
    EffectiveTimeDoc { percent, timeline: parts.clone(), parts, ..sum }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_time_counts_absent_generators_and_none_beyond_the_training() {
        let doc = |seconds| EffectiveTimeDoc {
            effective_seconds: seconds,
            total_seconds: 100.0,
            parts: vec![TimePartDoc { kind: "effective".to_owned(), seconds, usd: Some(seconds) }],
            ..EffectiveTimeDoc::default()
        };
        let all = mean(&[(1.0, doc(80.0)), (1.0, capped(doc(100.0), 80.0)), (2.0, capped(doc(40.0), 80.0))]);
        assert!((all.percent - 60.0).abs() < 1e-6, "{all:?}");
        assert_eq!(all.parts.iter().map(|it| it.usd).collect::<Vec<_>>(), [Some(200.0), Some(20.0)]);
    }
}
