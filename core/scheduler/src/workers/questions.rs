//! Which worker asks the servers of an index that is held back after an outage. A question holds no resources,
//! so a busy worker asks too.

use crate::exclusions::{Effect, Exclusions, KnownView};
use crate::view::{View, WorkerView};
use crate::workers::facts::Facts;
use crate::workers::feasible::fits_empty;
use crate::workers::ranking::Ask;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::time::Tick;
use muster_model::workers::server_question::{QuestionStage, QuestionStep};
use muster_state::{Delta, OpenQuestion};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The most questions on one worker. Each may download or build beside the worker's tasks.
const PER_WORKER_MAX: usize = 8;
/// The least time for which only substitutes ask, ms. Most outages are over by then, and cost no machine.
const SUBSTITUTES_MIN_MS: u64 = 600_000;

/// The open questions.
#[derive(Debug, Clone, Default)]
pub struct Questions {
    open: BTreeMap<IndexRef, OpenQuestion>,
    asked: BTreeMap<(WorkerId, Token), IndexRef>,
    /// The due ones for which no worker exists, and for which a pool may order one now.
    pub(crate) without_worker: BTreeSet<IndexRef>,
    /// Those that only substitutes ask, and from when a pool may order a worker that could run the task. Each
    /// failed try moves the time in the state, so the leader keeps this one. A new leader begins the pause again.
    substituted: BTreeMap<IndexRef, Tick>,
    /// Those of them whose time has come. They need that worker until it has asked.
    pub(crate) without_fitting_worker: BTreeSet<IndexRef>,
}

impl Questions {
    /// A delta has all questions of the tasks that it names.
    pub(crate) fn learn(&mut self, delta: &Delta) {
        if self.open.is_empty() && delta.questions.is_empty() {
            return;
        }
        for task in &delta.tasks {
            self.forget(task.job, task.first..=task.last);
        }
        for open in &delta.questions {
            if let QuestionStage::Asked { token, worker } = open.question.stage {
                self.asked.insert((worker, token), open.at);
            }
            self.open.insert(open.at, open.clone());
        }
        for job in delta.jobs.iter().filter(|job| job.spec.is_none()) {
            self.forget(job.id, TaskNo(0)..=TaskNo(u32::MAX));
        }
        self.substituted.retain(|at, _| self.open.contains_key(at));
        self.without_fitting_worker.retain(|at| self.open.contains_key(at));
    }

    fn forget(&mut self, job: JobId, tasks: RangeInclusive<TaskNo>) {
        let (first, last) = tasks.into_inner();
        let range = IndexRef::new(job, first, 0)..=IndexRef::new(job, last, u32::MAX);
        let indices: Vec<IndexRef> = self.open.range(range).map(|(at, _)| *at).collect();
        for at in indices {
            let stage = self.open.remove(&at).map(|open| open.question.stage);
            if let Some(QuestionStage::Asked { token, worker }) = stage {
                self.asked.remove(&(worker, token));
            }
            self.without_worker.remove(&at);
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &OpenQuestion> {
        self.open.values()
    }

    pub(super) fn is_open(&self, at: IndexRef) -> bool {
        self.open.contains_key(&at)
    }

    /// The question that the worker asks under this token.
    #[must_use]
    pub fn get(&self, worker: WorkerId, token: Token) -> Option<&OpenQuestion> {
        self.open.get(self.asked.get(&(worker, token))?)
    }

    /// The tokens of the questions that the worker asks.
    pub fn tokens_of(&self, worker: WorkerId) -> impl Iterator<Item = Token> {
        self.asked.range((worker, Token(0))..=(worker, Token(u64::MAX))).map(|((_, token), _)| *token)
    }
}

/// The workers that can ask for a task.
pub(super) enum Askers {
    /// In the order of their IDs.
    Workers(Vec<WorkerId>),
    Missing,
}

impl Askers {
    /// Those of the workers that suit.
    pub(super) fn among(workers: &[&WorkerView], suits: impl Fn(&WorkerView) -> bool) -> Self {
        let suitable: Vec<WorkerId> = workers.iter().filter(|it| suits(it)).map(|it| it.worker.id).collect();
        if suitable.is_empty() { Self::Missing } else { Self::Workers(suitable) }
    }
}

/// The workers that can ask after an outage.
struct OutageAskers {
    /// Those that could also run the task. They come first, because the start may find their downloads.
    fitting: Askers,
    /// Others, if there is none. They may have no route to the server, so they must not stay the only ones.
    substitutes: Vec<WorkerId>,
}

impl View {
    /// The steps that the open questions need now.
    pub fn question_steps(&mut self, now: Tick) -> Vec<(IndexRef, QuestionStep)> {
        let mut steps = Vec::new();
        if self.questions.open.is_empty() {
            return steps;
        }
        let mut facts = Facts::default();
        let mut known: BTreeMap<(JobId, u32), OutageAskers> = BTreeMap::new();
        let mut added: BTreeMap<WorkerId, usize> = BTreeMap::new();
        let mut without_worker = BTreeSet::new();
        let mut substituted = std::mem::take(&mut self.questions.substituted);
        let mut overdue = std::mem::take(&mut self.questions.without_fitting_worker);
        // The longest wait first, so that many questions of one team do not keep those of another from their turn.
        let mut all: Vec<&OpenQuestion> = self.questions.open.values().collect();
        all.sort_by_key(|open| open.due);
        for OpenQuestion { at, due, question, .. } in all {
            if let QuestionStage::Asked { token, worker } = question.stage {
                if !self.workers.get(&worker).is_some_and(|it| it.worker.takes_work()) {
                    steps.push((*at, QuestionStep::End { token, outcome: Outcome::Fenced }));
                }
                continue;
            }
            let Some(job) = self.jobs.get(&at.job).filter(|job| !job.held && *due <= now) else { continue };
            let Some(task) = job.spec.task(at.task) else { continue };
            let askers = known
                .entry((at.job, task.common))
                .or_insert_with(|| self.askers(&mut facts, at.job, &job.spec, job.spec.common(task)));
            if askers.substitutes.is_empty() {
                substituted.remove(at);
                overdue.remove(at);
            } else {
                let pause_end = question.order_after.max(now.plus(SUBSTITUTES_MIN_MS));
                if *substituted.entry(*at).or_insert(pause_end) <= now {
                    overdue.insert(*at);
                }
            }
            let workers = match &askers.fitting {
                Askers::Workers(workers) => workers,
                Askers::Missing if askers.substitutes.is_empty() => {
                    without_worker.extend((question.order_after <= now).then_some(*at));
                    continue;
                }
                Askers::Missing => &askers.substitutes,
            };
            if let Some(worker) = self.next_asker(workers, question.last_worker, &added) {
                *added.entry(worker).or_default() += 1;
                steps.push((*at, QuestionStep::Ask { worker }));
            }
        }
        self.questions.substituted = substituted;
        self.questions.without_fitting_worker = overdue;
        self.questions.without_worker = without_worker;
        steps
    }

    /// Workers take turns, because a fault may concern only some. `added` has the questions of this round.
    pub(super) fn next_asker(
        &self,
        workers: &[WorkerId],
        last: WorkerId,
        added: &BTreeMap<WorkerId, usize>,
    ) -> Option<WorkerId> {
        let (earlier, later) = workers.split_at(workers.partition_point(|id| *id <= last));
        later.iter().chain(earlier).copied().find(|id| {
            let count = self.questions.tokens_of(*id).count() + added.get(id).copied().unwrap_or(0);
            count < PER_WORKER_MAX && self.workers.get(id).is_some_and(|it| it.connected && !it.silent)
        })
    }

    /// The workers that must not ask for the task. One that it only avoids may ask.
    pub(super) fn forbidden_askers(
        &self,
        facts: &mut Facts,
        job: JobId,
        spec: &JobSpec,
        common: &TaskCommon,
    ) -> BTreeSet<WorkerId> {
        let excluded = Exclusions::of_task(&KnownView::new(self, job), facts, spec, common, self.tick);
        excluded.workers(&[Effect::Forbidden]).into_iter().collect()
    }

    /// The worker gets the secrets of the task, so the task's constraints and exclusions always hold.
    pub(super) fn allowed_askers(
        &self,
        facts: &mut Facts,
        forbidden: &BTreeSet<WorkerId>,
        ask: &Ask,
    ) -> Vec<&WorkerView> {
        let mut allowed: Vec<&WorkerView> = Vec::new();
        for (id, view) in self.workers.iter().filter(|(_, view)| view.worker.takes_work()) {
            if !forbidden.contains(id) && facts.hold(ask, *id, &view.worker.spec) {
                allowed.push(view);
            }
        }
        allowed
    }

    fn askers(&self, facts: &mut Facts, job: JobId, spec: &JobSpec, common: &TaskCommon) -> OutageAskers {
        let forbidden = self.forbidden_askers(facts, job, spec, common);
        let allowed = self.allowed_askers(facts, &forbidden, &Ask::of(common));
        let fitting = Askers::among(&allowed, |it| fits_empty(&common.resources, &it.worker.spec));
        // Images and packages depend on the kind of machine, and their first worker pins them for the job.
        let is_portable = common.process.container.is_none() && common.process.packages.is_none();
        // Another kind of machine may lack the access that the coordinator lacks, and its refusal would be final.
        if is_portable
            && !common.has_refused_input()
            && !matches!(fitting, Askers::Workers(_))
            && let Askers::Workers(substitutes) = Askers::among(&allowed, |_| true)
        {
            return OutageAskers { fitting, substitutes };
        }
        OutageAskers { fitting, substitutes: Vec::new() }
    }
}
