//! The groups in the document of a job, each with the effective time of its indices together.

use super::convert::{time, user_index};
use super::effective::{IndexAttempts, SHOWN_MAX, rounded, sums};
use super::peer_work::PeerWork;
use super::silences::{PastSilence, PastSilences};
use crate::jobs::silent_peer::RELATED_MS;
use crate::service::Service;
use muster_documents::{EffectiveTimeDoc, GroupDoc, InterruptionDoc, TaskDoc, TimePartDoc};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, EXIT_SAVED, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::InUse;
use muster_model::time::Tick;
use muster_model::training::first_failure::{FailureKind, RankFailure, failed_first};
use muster_model::training::group::TaskGroup;
use muster_node::error::ApiError;
use muster_node::membership::record::fold_events;
use muster_state::{History, Job, State, missed_since};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of groups in a document.
const GROUPS_MAX: usize = 20;
/// The end of a program reaches the log, and stops its group, within this time, ms.
const REPORTED_MS: u64 = 60_000;

/// All ended attempts of some groups. The lists of their tasks can have gaps.
pub(super) type GroupHistory = BTreeMap<IndexRef, Vec<History>>;

/// The groups that a document with these tasks has.
pub(super) fn listed(spec: &JobSpec, tasks: &[TaskNo]) -> Vec<TaskGroup> {
    let numbers: BTreeSet<u32> = tasks.iter().filter_map(|no| Some(spec.role_of(*no)?.number)).collect();
    numbers.into_iter().take(GROUPS_MAX).map(|number| spec.groups[number as usize].clone()).collect()
}

impl Service {
    pub(super) async fn group_history(
        &self,
        id: JobId,
        groups: &[TaskGroup],
    ) -> Result<GroupHistory, ApiError> {
        let mut all = GroupHistory::new();
        if groups.is_empty() {
            return Ok(all);
        }
        let tasks: Vec<TaskNo> = groups.iter().flat_map(|group| &group.tasks).copied().collect();
        let history = self.history.clone();
        let read = tokio::task::spawn_blocking(move || {
            for no in tasks {
                history.visit(id, Some(no), None, &mut |ended| {
                    all.entry(ended.at).or_default().push(ended);
                    true
                })?;
            }
            Ok::<_, std::io::Error>(all)
        });
        Ok(read.await??)
    }

    /// The list of events is long, so it is only read if there is a crash to explain.
    pub(super) async fn past_silences(&self, history: &GroupHistory) -> Result<PastSilences, ApiError> {
        if !history.values().flatten().any(has_crashed) {
            return Ok(PastSilences::default());
        }
        fold_events(&self.forward, PastSilences::default(), PastSilences::learn).await
    }
}

/// The attempts of all indices of a group.
pub(super) struct GroupAttempts<'a> {
    state: &'a State,
    job: &'a Job,
    group: &'a TaskGroup,
    now: Tick,
    indices: Vec<IndexAttempts<'a>>,
    peers: PeerWork,
}

impl<'a> GroupAttempts<'a> {
    pub fn new(
        state: &'a State,
        job: &'a Job,
        group: &'a TaskGroup,
        history: &'a GroupHistory,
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
        peers.is_live = indices.iter().any(IndexAttempts::is_live);
        peers.set_outages(indices.iter().flat_map(|index| index.outages(state, job, now)).collect());
        Self { state, job, group, now, indices, peers }
    }

    /// The effective time of one index, if it is in this group and trains.
    pub fn of_index(&self, at: IndexRef) -> Option<Box<EffectiveTimeDoc>> {
        let index =
            self.indices.iter().find(|it| it.at == at).filter(|it| it.has_saves() || it.has_steps())?;
        index.document(self.state, self.job, &self.peers, self.now).map(Box::new)
    }

    pub fn document(&self, silences: &PastSilences) -> GroupDoc {
        let name = |no: &TaskNo| self.job.spec.tasks[no.0 as usize].name.to_string();
        let tasks = &self.group.tasks;
        GroupDoc {
            name: self.group.name.clone(),
            tasks: tasks.iter().map(name).collect(),
            ends_with: self.group.ends_with.as_ref().map(name),
            replace: tasks.iter().filter(|no| !self.job.common(**no).restarts_group()).map(name).collect(),
            effective_time: self.effective_time(silences),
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

    /// When the group has started as a whole, in order.
    fn starts(&self) -> Vec<Tick> {
        let mut all: Vec<&History> =
            self.indices.iter().flat_map(|index| index.ended.iter().copied()).collect();
        all.sort_by_key(|it| it.placed.tick);
        let mut starts = Vec::new();
        let mut until = Tick(0);
        for attempt in all {
            if until <= attempt.placed.tick {
                starts.push(attempt.placed.tick);
            }
            until = until.max(attempt.ended.tick);
        }
        starts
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
        for index in self.indices.iter().filter(|index| index.at.task == no) {
            let lost_ms = index.lost_ms(self.state, self.job, &self.peers, self.now);
            let interrupted = index.ended.iter().filter(|it| it.cause.is_interruption());
            by_token.extend(interrupted.filter_map(|it| Some((it.token.0, *lost_ms.get(&it.number)?))));
        }
        for attempt in doc.attempts.iter_mut().filter(|it| it.lost_gpu_ms.is_none()) {
            attempt.lost_gpu_ms =
                by_token.get(&attempt.token).map(|ms| ms.saturating_mul(milli) / 1_000).filter(|ms| *ms > 0);
        }
    }

    /// Adds the work of replaced attempts to the interruptions of the heirs that have lost it.
    fn add_passed_losses(&self, all: &mut [Interruption<'_>]) {
        let places: BTreeMap<Token, usize> =
            all.iter().enumerate().filter_map(|(place, it)| Some((it.ended?.token, place))).collect();
        let mut lost_ms: BTreeMap<usize, BTreeMap<IndexRef, u64>> = BTreeMap::new();
        for index in &self.indices {
            for loss in index.passed_losses(self.state, self.job, &self.peers, self.now) {
                // A cancelled heir has no interruption.
                let Some(&place) = places.get(&loss.heir) else { continue };
                let doc = &mut all[place].doc;
                doc.usd = doc.usd.zip(loss.usd).map(|(sum, usd)| rounded(sum + usd));
                *lost_ms.entry(place).or_default().entry(index.at).or_default() += loss.ms;
            }
        }
        for (place, mut by_index) in lost_ms {
            let Some(heir) = all[place].ended else { continue };
            let Some(index) = self.indices.iter().find(|it| it.at == heir.at) else { continue };
            let by_number = index.lost_ms(self.state, self.job, &self.peers, self.now);
            let own_ms = by_number.get(&heir.number).copied().unwrap_or(0);
            *by_index.entry(heir.at).or_default() += own_ms;
            // Indices work at the same time, so only the longest loss counts. The heir's own is there already.
            let longest_ms = by_index.into_values().max().unwrap_or(own_ms);
            let doc = &mut all[place].doc;
            doc.seconds = rounded(doc.seconds + (longest_ms - own_ms) as f64 / 1e3);
        }
    }

    /// The task with its index, as in `replica[2]`.
    fn index_name(&self, at: IndexRef) -> String {
        let spec = &self.job.spec;
        let number = user_index(spec, at.task, at.index).map_or_else(String::new, |i| format!("[{i}]"));
        format!("{}{number}", spec.tasks[at.task.0 as usize].name)
    }

    /// The attempts of the indices outside `replace`.
    fn needed_attempts(&self) -> Vec<NeededAttempt> {
        let mut all = Vec::new();
        for index in self.indices.iter().filter(|it| self.job.common(it.at.task).restarts_group()) {
            all.extend(index.ended.iter().map(|it| NeededAttempt {
                at: it.at,
                number: it.number,
                workers: it.worker_names.clone(),
                placed: it.placed.tick,
                heard: it.verdicts.silent_since.unwrap_or(it.ended).tick,
            }));
            let Some(live) = self.state.attempt_of(index.at) else { continue };
            let workers = live.seats.iter().map(|seat| self.state.worker(seat.worker));
            all.push(NeededAttempt {
                at: live.at,
                number: live.number,
                workers: workers.map(|it| it.map_or_else(String::new, |it| it.spec.name.clone())).collect(),
                placed: live.placed.tick,
                heard: live.verdicts.silent_since.map_or(self.now, |since| since.tick),
            });
        }
        all
    }

    /// Lists the crashes during a silence that a needed attempt has survived as one interruption of that attempt.
    /// This follows the rule of `excuse_silence` in the state.
    fn blame_silences(&self, all: &mut Vec<Interruption<'_>>, silences: &PastSilences) {
        for needed in self.needed_attempts() {
            let lifetime = needed.placed..=needed.heard;
            for (rank, worker) in (0_u32..).zip(&needed.workers) {
                for silence in silences.of(worker).iter().filter(|it| lifetime.contains(&it.lost.tick)) {
                    let Some(mut merged) = take_victims(all, &needed, *silence) else { continue };
                    merged.doc = InterruptionDoc {
                        time: time(silence.since(needed.placed)),
                        task: Some(self.index_name(needed.at)),
                        attempt: needed.number,
                        cause: "unreachable".to_owned(),
                        rank: (needed.workers.len() > 1).then_some(rank),
                        worker: Some(worker.clone()),
                        ..merged.doc
                    };
                    all.push(merged);
                }
            }
        }
    }

    fn effective_time(&self, silences: &PastSilences) -> Option<EffectiveTimeDoc> {
        let training = self.training_tasks();
        let mut weighted = Vec::new();
        let starts = self.starts();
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
                has_returned:
                    index.ended.iter().any(|it| {
                        it.number == own.attempt + 1 && starts.binary_search(&it.placed.tick).is_err()
                    }),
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
        self.add_passed_losses(&mut all);
        self.blame_silences(&mut all, silences);
        let trained = mean(&weighted).effective_seconds;
        weighted.extend(serving.into_iter().map(|(weight, doc)| (weight, capped(doc, trained))));
        let mut interruptions = by_cause(without_victims(all, &starts));
        interruptions.sort_by(|a, b| a.time.cmp(&b.time));
        let earlier = interruptions.len().saturating_sub(SHOWN_MAX);
        (!weighted.is_empty()).then(|| EffectiveTimeDoc {
            interruptions: interruptions.split_off(earlier),
            interruptions_omitted: omitted + earlier as u64,
            ..mean(&weighted)
        })
    }
}

/// The interruption of one index.
struct Interruption<'a> {
    doc: InterruptionDoc,
    /// `None` while the attempt is live.
    ended: Option<&'a History>,
    is_replaced: bool,
    /// Whether its next attempt has joined the running group.
    has_returned: bool,
}

/// A live or ended attempt that its group cannot do without.
struct NeededAttempt {
    at: IndexRef,
    number: u32,
    /// The names of its workers, by rank.
    workers: Vec<String>,
    placed: Tick,
    /// Its last sign of life.
    heard: Tick,
}

fn has_crashed(ended: &History) -> bool {
    matches!(ended.cause, Cause::Exit(_) | Cause::Signal(_))
        && !matches!(ended.cause, Cause::Exit(0 | EXIT_SAVED))
}

/// Removes the crashes during a silence, and returns one of them with the cost of all.
fn take_victims<'a>(
    all: &mut Vec<Interruption<'a>>,
    needed: &NeededAttempt,
    silence: PastSilence,
) -> Option<Interruption<'a>> {
    let since = silence.since(needed.placed).tick;
    let is_victim = |it: &History| {
        has_crashed(it)
            && it.at != needed.at
            && needed.placed <= it.placed.tick
            && since <= it.ended.tick.plus(RELATED_MS)
            && it.ended.tick <= silence.returned
    };
    let mut victims: Vec<Interruption<'a>> =
        all.extract_if(.., |it| it.ended.is_some_and(is_victim)).collect();
    // `by_cause` adds the cost of a restart to the crash that has stopped the group, so that one stays.
    victims.sort_by_key(|it| it.ended.map(|ended| (it.is_replaced && ended.retried, ended.ended.tick)));
    victims.into_iter().reduce(|mut first, other| {
        add_cost(&mut first.doc, &other.doc);
        first
    })
}

fn add_cost(doc: &mut InterruptionDoc, other: &InterruptionDoc) {
    doc.seconds = doc.seconds.max(other.seconds);
    doc.usd = doc.usd.zip(other.usd).map(|(sum, usd)| rounded(sum + usd));
}

/// Adds the crashes that another index has caused to the interruption of that one. The history is written before
/// the group judges them, so this follows the rule of `excuse_victims` in the state.
fn without_victims<'a>(mut all: Vec<Interruption<'a>>, starts: &[Tick]) -> Vec<Interruption<'a>> {
    let mut by_start: BTreeMap<usize, Vec<(usize, &'a History)>> = BTreeMap::new();
    for (place, interruption) in all.iter().enumerate() {
        if let Some(ended) = interruption
            .ended
            .filter(|it| !matches!(it.cause, Cause::Evicted(StopReason::Group) | Cause::Cancelled))
        {
            by_start
                .entry(starts.partition_point(|start| *start <= ended.placed.tick))
                .or_default()
                .push((place, ended));
        }
    }
    let mut victims: BTreeSet<usize> = BTreeSet::new();
    for mut ends in by_start.into_values() {
        let is_missed = |place: usize, it: &History| !all[place].is_replaced && it.cause.is_lost();
        let gone = |place: usize, it: &History| {
            if is_missed(place, it) {
                missed_since(it.verdicts.silent_since, it.placed.tick, it.ended.tick)
            } else {
                it.ended.tick
            }
        };
        ends.sort_by_key(|&(place, it)| gone(place, it));
        let stopping = ends.iter().find(|(place, it)| !all[*place].is_replaced || !it.retried);
        let Some(first) = stopping.map(|&(place, it)| gone(place, it)) else { continue };
        // A replacement can join before the loss of a needed index is known.
        let is_loss = stopping.is_some_and(|&(place, it)| is_missed(place, it));
        ends.retain(|(place, it)| {
            (is_loss || !all[*place].has_returned) && first <= it.ended.tick.plus(RELATED_MS)
        });
        if ends.is_empty() {
            continue;
        }
        let mut failures: Vec<RankFailure> = Vec::new();
        for (rank, (_, ended)) in (0_u32..).zip(&ends) {
            let own =
                ended.remnants.iter().filter_map(Remnant::failure).filter(|it| it.kind != FailureKind::Left);
            let earliest = own.min_by_key(|it| (it.kind == FailureKind::LostPeer, it.at()));
            failures.extend(earliest.map(|it| RankFailure { rank, ..it }));
        }
        let faulted = ends.iter().position(|(_, it)| !has_crashed(it));
        let (culprit, _) =
            ends.remove(faulted.unwrap_or_else(|| failed_first(&failures).unwrap_or(0) as usize));
        for (place, _) in ends.into_iter().filter(|(_, it)| has_crashed(it)) {
            let victim = all[place].doc.clone();
            add_cost(&mut all[culprit].doc, &victim);
            victims.insert(place);
        }
    }
    all.into_iter().enumerate().filter(|(place, _)| !victims.contains(place)).map(|(_, it)| it).collect()
}

/// Lists a restart of the whole group once, with the index that has caused it and the cost of all.
fn by_cause(all: Vec<Interruption<'_>>) -> Vec<InterruptionDoc> {
    let (bystanders, mut causes): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|it| it.ended.is_some_and(|it| it.cause == Cause::Evicted(StopReason::Group)));
    let stopped = |ended: &History| ended.asked.unwrap_or(ended.ended).tick;
    let mut culprits: BTreeMap<Tick, Option<usize>> = BTreeMap::new();
    for bystander in bystanders {
        let Some(at) = bystander.ended.map(stopped) else { continue };
        let culprit = *culprits.entry(at).or_insert_with(|| {
            let possible = causes.iter().enumerate().filter_map(|(place, cause)| {
                let ended =
                    cause.ended.filter(|it| it.placed.tick <= at && at <= it.ended.tick.plus(REPORTED_MS))?;
                Some((cause.is_replaced && ended.retried, stopped(ended).0.abs_diff(at.0), place))
            });
            possible.min().map(|(_, _, place)| place)
        });
        // A cancel has no culprit, and is no interruption.
        if let Some(place) = culprit {
            add_cost(&mut causes[place].doc, &bystander.doc);
        }
    }
    causes.into_iter().map(|it| it.doc).collect()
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
    use crate::jobs::silent_peer::tests::CrashedGroup;
    use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind, Happened};
    use muster_model::time::Stamp;

    #[test]
    fn group_interruption_names_the_silent_worker_after_its_return() {
        for (before_ms, expected) in [(3_000, ["t0", "unreachable", "w1"]), (30_000, ["t1", "exit(1)", "w2"])]
        {
            let CrashedGroup { test, ended } = CrashedGroup::new(2);
            let lost = Tick(test.tick + before_ms);
            let now = lost.plus(5_000);
            let mut silences = PastSilences::default();
            for (kind, tick) in [(Kind::WorkerLost, lost), (Kind::WorkerReturned, now)] {
                let at = Stamp { tick, ..Stamp::default() };
                let what = Happened::new(kind, "w1", "");
                silences.learn(&ClusterEvent { number: 0, at, user: String::new(), what });
            }
            let history = GroupHistory::from([(ended[0].at, ended)]);
            let job = test.state.job(JobId(1)).expect("a job");
            let group = GroupAttempts::new(&test.state, job, &job.spec.groups[0], &history, now);
            let all = group.effective_time(&silences).expect("attempts").interruptions;
            let found: Vec<_> = all
                .iter()
                .map(|it| [it.task.as_deref(), Some(it.cause.as_str()), it.worker.as_deref()])
                .collect();
            assert_eq!(found, [expected.map(Some)]);
        }
    }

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
