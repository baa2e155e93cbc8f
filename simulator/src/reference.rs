//! A reference implementation of the DAG rules, independent of the core. It knows the jobs as their
//! clients wrote them and the results that the log accepted; it never reads the state. It is slow
//! and simple on purpose: it evaluates everything again after each step, from the ends of the
//! indices alone.

mod groups;

use muster_model::command::{Command, Target};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_change::JobChange;
use muster_model::jobs::job_spec::{JobSpec, Need, NeedWhen, TriggerRule};
use muster_model::reply::Reply;
use std::collections::{BTreeMap, BTreeSet};

/// The state of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Pending or held.
    Waiting,
    Live,
    Succeeded,
    Failed,
    Skipped,
    Cancelled,
}

impl Place {
    fn is_end(self) -> bool {
        !matches!(self, Self::Waiting | Self::Live)
    }

    /// The reference's name for a state of the core.
    pub(crate) fn of(state: IndexState) -> Self {
        match state {
            IndexState::Pending | IndexState::Held => Self::Waiting,
            IndexState::Live => Self::Live,
            IndexState::Succeeded => Self::Succeeded,
            IndexState::Failed => Self::Failed,
            IndexState::Skipped | IndexState::Pruned => Self::Skipped,
            IndexState::Cancelled => Self::Cancelled,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    /// The parents have not allowed the task.
    Shut,
    /// The parents have allowed the task, but its `when:` condition is not evaluated.
    Asking,
    Open,
}

#[derive(Debug)]
struct Task {
    places: Vec<Place>,
    gate: Gate,
    /// The gate was open at some time.
    was_open: bool,
    /// The length of the list that its last attempt has written, and of the one that its indices are for.
    written: usize,
    elements: usize,
    /// Whether its group has not ended. Until then, the task has no result.
    awaits_group: bool,
    /// How the last attempts of its indices have ended, until its group has judged them.
    causes: BTreeMap<u32, Cause>,
}

impl Task {
    /// The result of the whole task: the worst result of its indices. `None` until all of them have
    /// ended.
    fn end(&self) -> Option<Place> {
        let worst = [Place::Failed, Place::Cancelled, Place::Skipped, Place::Succeeded];
        let ended = !self.awaits_group && self.is_over();
        ended.then(|| worst.into_iter().find(|w| self.places.contains(w))).flatten()
    }

    fn is_over(&self) -> bool {
        self.places.iter().all(|p| p.is_end())
    }

    /// Gives an array from data its indices. Returns `false` while attempts for another list still stop.
    fn fan_out(&mut self, elements: usize) -> bool {
        if elements != self.elements && self.places.contains(&Place::Live) {
            return false;
        }
        self.elements = elements;
        self.places.resize(elements.max(1), Place::Waiting);
        if elements == 0 {
            self.end_waiting(Place::Succeeded, None);
        }
        true
    }

    fn end_waiting(&mut self, end: Place, index: Option<u32>) {
        for (i, place) in self.places.iter_mut().enumerate() {
            if *place == Place::Waiting && index.is_none_or(|t| t as usize == i) {
                *place = end;
            }
        }
    }
}

#[derive(Debug)]
struct Job {
    spec: JobSpec,
    tasks: Vec<Task>,
    cancelled: bool,
    /// Live indices whose inputs a rerun has changed since their start, as task and index.
    outdated: BTreeSet<(usize, usize)>,
    /// Live indices that only store their results.
    storing: BTreeSet<(usize, usize)>,
    /// Live indices whose processes a cancel stops.
    stopping: BTreeSet<(usize, usize)>,
}

/// The effect of a rerun.
#[derive(Debug, Default)]
pub(crate) struct Repeated {
    /// Ended indices that run again.
    pub ended: Vec<IndexRef>,
    /// Live indices that run again after the end of their attempt, because their inputs change.
    pub live: Vec<IndexRef>,
    /// Live indices that run again after the end of their attempt, which was cancelled.
    pub stopping: Vec<IndexRef>,
    /// Live indices that only store their results. Their cancel ends.
    pub kept: Vec<IndexRef>,
    /// Indices that begin from the start, because their inputs change. Live ones are not included.
    pub afresh: Vec<IndexRef>,
}

/// All jobs of a run.
#[derive(Debug, Default)]
pub struct Reference {
    /// The jobs as the clients wrote them, by request id.
    written: BTreeMap<String, JobSpec>,
    jobs: BTreeMap<JobId, Job>,
    /// Requests that took effect.
    done: BTreeSet<String>,
}

/// The effect of the parents' results on a task.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Run,
    Skip,
    Nothing,
}

/// Whether a failure of the parent on such an edge is a reason to skip a task.
fn needs_success(rule: TriggerRule, when: NeedWhen) -> bool {
    use TriggerRule::{AllDone, AllFailed, Always, OneFailed};
    let is_handler = matches!(rule, AllDone | AllFailed | Always | OneFailed);
    when == NeedWhen::Succeeded || (when == NeedWhen::Unsaid && !is_handler)
}

/// Applies the trigger rule to the results of the parents, and checks the needs that name their own
/// condition. `end` returns `None` for a parent that has not ended.
fn verdict_of(rule: TriggerRule, needs: &[Need], end: impl Fn(TaskNo) -> Option<Place>) -> Verdict {
    use Place::{Cancelled, Failed, Skipped, Succeeded};
    let conditional = needs.iter().filter(|n| n.when != NeedWhen::Unsaid);
    let holds: Vec<Option<bool>> = conditional
        .map(|n| {
            end(n.task).map(|e| match n.when {
                NeedWhen::Succeeded => e == Succeeded,
                NeedWhen::Failed => e == Failed || e == Cancelled,
                NeedWhen::Skipped => e == Skipped,
                NeedWhen::Finished | NeedWhen::Unsaid => true,
            })
        })
        .collect();
    let ends: Vec<Option<Place>> =
        needs.iter().filter(|n| n.when == NeedWhen::Unsaid).map(|n| end(n.task)).collect();
    let all = |p: Place| ends.iter().all(|e| *e == Some(p));
    let any = |p: Place| ends.contains(&Some(p));
    let ended = ends.iter().all(Option::is_some);
    let other = |p: Place| ends.iter().any(|e| e.is_some_and(|e| e != p));
    let bad = any(Failed) || any(Cancelled);
    let (run, skip) = match rule {
        _ if ends.is_empty() => (true, false),
        TriggerRule::AllSuccess => (all(Succeeded), other(Succeeded)),
        TriggerRule::AllFailed => (all(Failed), other(Failed)),
        TriggerRule::AllDone | TriggerRule::Always => (ended, false),
        TriggerRule::OneSuccess => (any(Succeeded), ended && !any(Succeeded)),
        TriggerRule::OneFailed => (any(Failed), ended && !any(Failed)),
        TriggerRule::NoneFailed => (ended && !bad, bad),
        TriggerRule::NoneFailedMinOneSuccess => {
            (ended && !bad && any(Succeeded), bad || (ended && !any(Succeeded)))
        }
    };
    if skip || holds.contains(&Some(false)) {
        // A later failure would change what the skip counts as.
        let by_rule = needs_success(rule, NeedWhen::Unsaid);
        let names_success = needs.iter().any(|n| n.when == NeedWhen::Succeeded);
        let is_open = (by_rule && !ended) || (names_success && holds.contains(&None));
        if !is_open || (by_rule && any(Failed)) { Verdict::Skip } else { Verdict::Nothing }
    } else if run && holds.iter().all(|h| *h == Some(true)) {
        Verdict::Run
    } else {
        Verdict::Nothing
    }
}

impl Job {
    fn new(spec: JobSpec) -> Self {
        let task = |t: &muster_model::jobs::job_spec::TaskSpec| Task {
            places: vec![Place::Waiting; t.array().map_or(1, |a| a.count as usize)],
            gate: Gate::Shut,
            was_open: false,
            written: 0,
            elements: 0,
            awaits_group: spec.common(t).group.is_some(),
            causes: BTreeMap::new(),
        };
        let tasks = spec.tasks.iter().map(task).collect();
        let mut job = Self {
            spec,
            tasks,
            cancelled: false,
            outdated: BTreeSet::new(),
            storing: BTreeSet::new(),
            stopping: BTreeSet::new(),
        };
        job.settle();
        job
    }

    /// The result of a task for its children. A task that needed the success of a parent passes on the failure,
    /// or else the cancellation, that has skipped it.
    fn counted(&self, no: TaskNo) -> Option<Place> {
        let (end, spec) = (self.tasks[no.0 as usize].end(), &self.spec.tasks[no.0 as usize]);
        if end != Some(Place::Skipped) {
            return end;
        }
        let rule = self.spec.common(spec).rule;
        let ends: BTreeMap<TaskNo, Option<Place>> =
            spec.needs.iter().map(|n| (n.task, self.counted(n.task))).collect();
        if verdict_of(rule, &spec.needs, |parent| ends[&parent]) != Verdict::Skip {
            return end;
        }
        let is_cause = |cause: &Place| {
            spec.needs.iter().any(|n| needs_success(rule, n.when) && ends[&n.task] == Some(*cause))
        };
        [Place::Failed, Place::Cancelled].into_iter().find(is_cause).or(end)
    }

    /// Evaluates every task with a shut gate until nothing changes.
    fn settle(&mut self) {
        loop {
            let mut changed = false;
            for no in 0..self.tasks.len() {
                let task = &self.tasks[no];
                if task.gate != Gate::Shut || task.end().is_some() {
                    continue;
                }
                let spec = &self.spec.tasks[no];
                let rule = self.spec.common(spec).rule;
                let verdict = verdict_of(rule, &spec.needs, |parent| self.counted(parent));
                let asks = spec.when().is_some();
                let list = spec.partner().map(|from| self.tasks[from.0 as usize].written);
                if verdict == Verdict::Run && list.is_some_and(|elements| !self.tasks[no].fan_out(elements)) {
                    continue;
                }
                let task = &mut self.tasks[no];
                match verdict {
                    Verdict::Run => {
                        task.gate = if asks { Gate::Asking } else { Gate::Open };
                        task.was_open |= !asks;
                    }
                    Verdict::Skip if task.places.contains(&Place::Waiting) => {
                        task.end_waiting(Place::Skipped, None);
                    }
                    Verdict::Skip | Verdict::Nothing => continue,
                }
                changed = true;
            }
            if !changed {
                return;
            }
        }
    }

    fn covered(&self, target: &Target) -> Vec<usize> {
        (0..self.tasks.len()).filter(|no| target.task.is_none_or(|t| t.0 as usize == *no)).collect()
    }

    /// Cancels task by task: the end of the first task may skip the second before the cancel
    /// reaches it.
    fn cancel(&mut self, target: &Target) {
        self.cancelled |= target.task.is_none();
        for no in self.covered(target) {
            for (i, place) in self.tasks[no].places.iter().enumerate() {
                let covered = target.index.is_none_or(|t| t as usize == i);
                if covered && *place == Place::Live && !self.storing.contains(&(no, i)) {
                    self.stopping.insert((no, i));
                }
            }
            self.tasks[no].end_waiting(Place::Cancelled, target.index);
            self.settle();
        }
    }

    /// Runs the ended indices of the target again that did not succeed. The inputs of all tasks that
    /// depend on one of them change, so those run again too, whatever their result was.
    fn rerun(&mut self, target: &Target) -> Repeated {
        let mut repeated = Repeated::default();
        let at = |no: usize, i: usize| IndexRef::new(target.job, TaskNo(no as u32), i as u32);
        let mut tasks = self.covered(target);
        tasks.retain(|no| target.task.is_some() || !self.is_skipped_by_success(TaskNo(*no as u32)));
        for no in tasks {
            for (i, place) in self.tasks[no].places.iter_mut().enumerate() {
                let covered = target.index.is_none_or(|t| t as usize == i);
                if covered && matches!(place, Place::Failed | Place::Skipped | Place::Cancelled) {
                    *place = Place::Waiting;
                    repeated.ended.push(at(no, i));
                } else if covered && self.stopping.remove(&(no, i)) {
                    repeated.stopping.push(at(no, i));
                }
            }
        }
        self.rerun_groups(target.job, &mut repeated);
        let changed = repeated.ended.iter().chain(&repeated.stopping);
        let changed: BTreeSet<usize> = changed.map(|at| at.task.0 as usize).collect();
        if changed.is_empty() {
            return repeated;
        }
        let covers = |no: usize, i: usize| {
            target.task.is_none_or(|t| t.0 as usize == no) && target.index.is_none_or(|t| t as usize == i)
        };
        let kept = self.storing.iter().filter(|(no, i)| covers(*no, *i));
        repeated.kept = kept.map(|(no, i)| at(*no, *i)).collect();
        for no in self.dependents(changed) {
            for (i, place) in self.tasks[no].places.iter_mut().enumerate() {
                if *place == Place::Live {
                    self.outdated.insert((no, i));
                    repeated.live.push(at(no, i));
                    if self.stopping.remove(&(no, i)) {
                        repeated.stopping.push(at(no, i));
                    }
                    continue;
                }
                repeated.afresh.push(at(no, i));
                if place.is_end() {
                    *place = Place::Waiting;
                    repeated.ended.push(at(no, i));
                }
            }
        }
        self.cancelled = false;
        for (task, spec) in self.tasks.iter_mut().zip(&self.spec.tasks).filter(|(task, _)| !task.is_over()) {
            task.gate = Gate::Shut;
            task.awaits_group = self.spec.common(spec).group.is_some();
        }
        self.settle();
        repeated
    }

    /// The tasks that need one of `changed`, or need a task that does.
    fn dependents(&self, mut changed: BTreeSet<usize>) -> BTreeSet<usize> {
        let mut found: BTreeSet<usize> = BTreeSet::new();
        loop {
            let needs_one = |no: &usize| {
                let needs = &self.spec.tasks[*no].needs;
                let mut peers = self.spec.group_of(TaskNo(*no as u32)).into_iter().flat_map(|it| &it.tasks);
                !found.contains(no)
                    && (needs.iter().any(|need| changed.contains(&(need.task.0 as usize)))
                        || peers.any(|peer| found.contains(&(peer.0 as usize))))
            };
            let Some(next) = (0..self.tasks.len()).find(needs_one) else { return found };
            found.insert(next);
            changed.insert(next);
        }
    }

    /// The condition of a task was evaluated. Without an answer, the task fails.
    fn answer(&mut self, no: TaskNo, run: bool, decided: bool) {
        let task = &mut self.tasks[no.0 as usize];
        if task.gate != Gate::Asking {
            return;
        }
        if run {
            task.gate = Gate::Open;
            task.was_open = true;
        } else {
            task.end_waiting(if decided { Place::Skipped } else { Place::Failed }, None);
            task.gate = if task.places.contains(&Place::Live) { Gate::Shut } else { Gate::Asking };
        }
        self.settle();
    }

    fn ended(&mut self, at: IndexRef, cause: &Cause, retried: bool) {
        let end = match cause {
            _ if retried => Place::Waiting,
            Cause::GroupEnded => Place::Waiting,
            Cause::Exit(0) => Place::Succeeded,
            Cause::Cancelled => Place::Cancelled,
            _ if self.cancelled => Place::Cancelled,
            // Held, or waiting for another attempt.
            Cause::Device(_) => Place::Waiting,
            cause if cause.is_lost() => Place::Waiting,
            _ => Place::Failed,
        };
        for live in [&mut self.outdated, &mut self.storing, &mut self.stopping] {
            live.remove(&(at.task.0 as usize, at.index as usize));
        }
        let task = &mut self.tasks[at.task.0 as usize];
        task.places[at.index as usize] = end;
        if task.awaits_group {
            task.causes.insert(at.index, cause.clone());
        }
        self.settle();
    }
}

impl Reference {
    /// A client is about to submit this job.
    pub(crate) fn written(&mut self, request: &str, spec: &JobSpec) {
        self.written.insert(request.to_owned(), spec.clone());
    }

    /// The cluster has submitted the job of a definition or of a replica.
    pub(crate) fn fired(&mut self, job: JobId, spec: JobSpec) {
        self.jobs.insert(job, Job::new(spec));
    }

    /// The job as its client wrote it.
    pub(crate) fn spec(&self, job: JobId) -> Option<&JobSpec> {
        self.jobs.get(&job).map(|j| &j.spec)
    }

    /// An attempt was granted.
    pub(crate) fn placed(&mut self, at: IndexRef) {
        if let Some(job) = self.jobs.get_mut(&at.job) {
            job.tasks[at.task.0 as usize].places[at.index as usize] = Place::Live;
        }
    }

    /// The processes of an attempt have ended, and its results are being stored.
    pub(crate) fn storing(&mut self, at: IndexRef) {
        if let Some(job) = self.jobs.get_mut(&at.job) {
            job.storing.insert((at.task.0 as usize, at.index as usize));
        }
    }

    /// A cancel has reached an index that stores the last save of an interrupted attempt.
    pub(crate) fn cancelled_while_storing(&mut self, at: IndexRef) {
        if let Some(job) = self.jobs.get_mut(&at.job) {
            job.stopping.insert((at.task.0 as usize, at.index as usize));
        }
    }

    /// Whether a cancel has interrupted the work of this live index.
    pub(crate) fn is_stopping(&self, at: IndexRef) -> bool {
        let place = (at.task.0 as usize, at.index as usize);
        self.jobs.get(&at.job).is_some_and(|job| job.stopping.contains(&place))
    }

    /// The attempt that ends next has written a list of this length.
    pub(crate) fn listed(&mut self, at: IndexRef, length: usize) {
        if let Some(job) = self.jobs.get_mut(&at.job) {
            job.tasks[at.task.0 as usize].written = length;
        }
    }

    /// The end of an attempt was accepted.
    pub(crate) fn ended(&mut self, at: IndexRef, cause: &Cause, retried: bool) {
        if let Some(job) = self.jobs.get_mut(&at.job) {
            job.ended(at, cause, retried);
        }
    }

    /// A command was applied and answered. Returns what a rerun runs again.
    pub(crate) fn applied(&mut self, command: &Command, reply: &Reply) -> Repeated {
        let nothing = Repeated::default();
        let request = match command {
            _ if matches!(reply, Reply::Rejected(_)) => return nothing,
            Command::Submit { request, .. }
            | Command::SubmitHeld { request, .. }
            | Command::Cancel { request, .. }
            | Command::CancelAndDiscard { request, .. }
            | Command::ChangeJob { request, .. }
            | Command::Rerun { request, .. } => request,
            Command::ResolveWhen { job, task, run, reason } => {
                if let Some(job) = self.jobs.get_mut(job) {
                    job.answer(
                        *task,
                        *run,
                        !matches!(reason.kind, CauseKind::Condition | CauseKind::InputMissing),
                    );
                }
                return nothing;
            }
            _ => return nothing,
        };
        if !self.done.insert(request.id.clone()) {
            return nothing;
        }
        match (command, reply) {
            (_, Reply::Submitted { job, .. }) => {
                if let Some(spec) = self.written.get(&request.id) {
                    self.jobs.insert(*job, Job::new(spec.clone()));
                }
            }
            (Command::Cancel { target, .. } | Command::CancelAndDiscard { target, .. }, _) => {
                if let Some(job) = self.jobs.get_mut(&target.job) {
                    job.cancel(target);
                }
            }
            (Command::ChangeJob { target, change, .. }, _) => {
                // The workload updates only priorities.
                if let (JobChange::Update(update), Some(job)) = (&**change, self.jobs.get_mut(&target.job)) {
                    job.spec.priority = update.priority.unwrap_or(job.spec.priority);
                }
            }
            (Command::Rerun { target, .. }, _) => {
                return self.jobs.get_mut(&target.job).map_or(nothing, |job| job.rerun(target));
            }
            _ => {}
        }
        nothing
    }

    /// Whether a rerun has changed the inputs of this live index since its start.
    pub(crate) fn is_outdated(&self, at: IndexRef) -> bool {
        let place = (at.task.0 as usize, at.index as usize);
        self.jobs.get(&at.job).is_some_and(|job| job.outdated.contains(&place))
    }

    /// Whether the needs of this index allow it now.
    pub(crate) fn allows(&self, at: IndexRef) -> bool {
        self.task(at).is_some_and(|t| t.gate == Gate::Open)
    }

    /// Whether the needs of this index allowed it at some time. Its parents may have been rerun
    /// since.
    pub(crate) fn allowed(&self, at: IndexRef) -> bool {
        self.task(at).is_some_and(|t| t.was_open)
    }

    /// The state of the index.
    pub(crate) fn place(&self, at: IndexRef) -> Option<Place> {
        self.task(at)?.places.get(at.index as usize).copied()
    }

    fn task(&self, at: IndexRef) -> Option<&Task> {
        self.jobs.get(&at.job)?.tasks.get(at.task.0 as usize)
    }
}
