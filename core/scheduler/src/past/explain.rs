//! Why a job waited at a past time. The attempts of that time fill the workers again, and the scheduler's
//! own test decides where the task had room. Out of scope: the order of the queue and quotas, whose
//! inputs of that time are not kept.

use super::backoff::PastBackoff;
use super::tasks::{Allowed, Progress, Tasks};
use super::workers::{Conditions, KnownWorker};
use super::{Owner, Span, Subject};
use crate::unit::domains::names_domains;
use crate::{ByGroup, fit, fits_empty, has_room};
use muster_documents::{
    BlockerDoc, ExplainDoc, JobStateWord, PastDoc, PastHolderDoc, RunningDoc, TaskExplainDoc,
};
use muster_model::cluster_event::ClusterEvent;
use muster_model::command::Target;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::placement::Seat;
use muster_model::stored::constraints::always_holds;
use muster_model::time::Wall;
use muster_model::training::group::TaskGroup;
use muster_model::values::rfc3339::rfc3339;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of explained tasks, and of listed holders.
const LISTED_MAX: usize = 50;
/// Maximum number of running attempts, of jobs in one reason, and of names in one sentence.
const NAMED_MAX: usize = 20;

const IN_USE: &str = "other tasks used the resources";
/// What is unknown for each task that waited for a worker.
const NOT_KEPT: [&str; 4] = [
    "holds, the order of the queue, quotas, reservations and budgets of that time are not recorded",
    "short disconnections of workers, and when an attempt only stored its results, are not recorded",
    "the memory that other programs held on GPUs is not recorded",
    "earlier sizes of workers and requests of tasks are not recorded; this answer uses the present ones",
];

/// What members keep about one time.
#[derive(Debug, Clone)]
pub struct Moment {
    pub time: Wall,
    pub job: Subject,
    /// All attempts of `job`, and those of other jobs that had resources at that time. Each one once.
    pub spans: Vec<Span>,
    /// The jobs of `spans`.
    pub owners: BTreeMap<JobId, Owner>,
    /// Jobs that the caller may not see.
    pub hidden: BTreeSet<JobId>,
    pub workers: Vec<KnownWorker>,
    /// Events of the cluster in their order. They begin before `time`.
    pub events: Vec<ClusterEvent>,
}

/// A worker at that time.
struct Then<'a> {
    known: &'a KnownWorker,
    closed: Option<&'static str>,
    /// Without its quarantined GPUs.
    in_service: WorkerSpec,
    used: Used,
    holders: Vec<(&'a Span, &'a Seat)>,
}

/// A group at that time.
#[derive(Clone)]
struct PastGroup {
    runs: bool,
    last_stop: Option<Wall>,
    /// A needed task on a lost worker.
    silent: Option<TaskNo>,
    /// Why it could not start as a whole, if one of its tasks was the reason.
    unready: Option<String>,
    /// The reason, if a task of it waited for a server.
    outage: Option<String>,
}

struct Rebuilt<'a> {
    moment: &'a Moment,
    conditions: Conditions<'a>,
    workers: BTreeMap<WorkerId, Then<'a>>,
    tasks: Tasks<'a>,
    groups: ByGroup<PastGroup>,
    /// Attempts that were in the way of a task, by job, attempt and worker.
    holders: BTreeMap<(JobId, TaskNo, u32, WorkerId), (&'a Span, &'a Seat)>,
    unknown: Vec<String>,
}

/// Explains `target`, a part of the job of `moment`. `id` is its name.
#[must_use]
pub fn explain_at(moment: &Moment, id: &str, target: &Target) -> ExplainDoc {
    let Moment { time, job, .. } = moment;
    let mut doc = ExplainDoc { id: id.to_owned(), ..ExplainDoc::default() };
    if job.ended.is_some_and(|ended| ended <= *time) {
        doc.state = job.state.into();
        doc.past = Some(PastDoc { at: rfc3339(time.0), ..PastDoc::default() });
        return doc;
    }
    let mut rebuilt = Rebuilt::of(moment);
    let all = (0..job.spec.tasks.len() as u32).map(TaskNo);
    let progress: Vec<Progress> = all.clone().map(|no| rebuilt.tasks.progress(no)).collect();
    let has_ended = |(progress, task): (&Progress, &TaskSpec)| progress.ended == task.count();
    doc.state = if progress.iter().zip(&job.spec.tasks).all(has_ended) {
        JobStateWord::Unknown("unknown".to_owned())
    } else if progress.iter().any(|progress| progress.had_begun) {
        JobStateWord::Running
    } else {
        JobStateWord::Pending
    };
    for no in all.filter(|no| target.task.is_none_or(|task| task == *no)) {
        if doc.tasks.len() == LISTED_MAX {
            break;
        }
        let task = rebuilt.task(no, target.index);
        doc.part_state = target.task.map(|_| task.state.to_string());
        if !task.blockers.is_empty() || task.workers > 0 {
            doc.tasks.push(task);
        }
    }
    // A task that waited for a worker is more informative than tasks that depend on it.
    let first = doc.tasks.iter().find(|task| task.workers > 0).or(doc.tasks.first());
    doc.blockers = first.map(|task| task.blockers.clone()).unwrap_or_default();
    doc.running = running(moment, target);
    doc.past = Some(rebuilt.past());
    doc
}

fn attempt_name(spec: &JobSpec, span: &Span) -> String {
    let (job, number, task) = (span.at.job, span.number, spec.task(span.at.task));
    let name = task.map_or("", |task| &task.name);
    match task.and_then(|task| task.array()?.index(span.at.index)) {
        Some(index) => format!("{job}.{name}[{index}]#{number}"),
        None => format!("{job}.{name}#{number}"),
    }
}

/// The attempts of the target at that time.
fn running(moment: &Moment, target: &Target) -> Vec<RunningDoc> {
    let is_asked = |span: &&Span| {
        span.at.job == target.job
            && target.task.is_none_or(|task| span.at.task == task)
            && target.index.is_none_or(|index| span.at.index == index)
            && span.covers(moment.time)
    };
    let name = |seat: &Seat| {
        let worker = moment.workers.iter().find(|worker| worker.id == seat.worker);
        worker.map_or_else(|| format!("worker {} (removed)", seat.worker), |worker| worker.spec.name.clone())
    };
    let doc = |span: &Span| {
        let started = span.started.filter(|started| *started <= moment.time);
        let kept = |rank: usize| span.worker_names.get(rank).filter(|it| !it.is_empty()).cloned();
        let seats = span.seats.iter().enumerate();
        let workers: Vec<String> =
            seats.map(|(rank, seat)| kept(rank).unwrap_or_else(|| name(seat))).collect();
        RunningDoc {
            attempt: attempt_name(&moment.job.spec, span),
            state: if started.is_some() { "running" } else { "starting" }.to_owned(),
            worker: workers.first().cloned().unwrap_or_default(),
            workers: if workers.len() > 1 { workers } else { Vec::new() },
            since: rfc3339(started.unwrap_or(span.placed).0),
        }
    };
    moment.spans.iter().filter(is_asked).take(NAMED_MAX).map(doc).collect()
}

/// A reason that concerns the whole task.
fn whole(reason: impl Into<String>) -> BlockerDoc {
    BlockerDoc { reason: reason.into(), ..BlockerDoc::default() }
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = names.take(NAMED_MAX + 1).collect();
    if let Some(last) = names.get_mut(NAMED_MAX) {
        *last = "…";
    }
    names.join(", ")
}

impl Then<'_> {
    /// Why the worker had no room for the request. `None` if it had.
    fn obstacle(&self, resources: &Resources) -> Option<&'static str> {
        if !fits_empty(resources, &self.known.spec) {
            Some("the worker is too small, or lacks the requested GPUs")
        } else if self.closed.is_some() {
            self.closed
        } else if fit(resources, &self.in_service, &Used::default()).is_none() {
            Some("GPUs of the worker were quarantined")
        } else {
            fit(resources, &self.in_service, &self.used).is_none().then_some(IN_USE)
        }
    }
}

impl<'a> Rebuilt<'a> {
    fn of(moment: &'a Moment) -> Self {
        let conditions = Conditions::at(moment.time, &moment.events);
        let mut workers = BTreeMap::new();
        for known in moment.workers.iter().filter(|known| conditions.had(known)) {
            let (closed, in_service) = (conditions.why_closed(known), conditions.in_service(known));
            workers.insert(
                known.id,
                Then { known, closed, in_service, used: Used::default(), holders: Vec::new() },
            );
        }
        for span in moment.spans.iter().filter(|span| span.covers(moment.time)) {
            let Some(Owner { spec, .. }) = moment.owners.get(&span.at.job) else { continue };
            let Some(task) = spec.task(span.at.task) else { continue };
            for seat in &span.seats {
                let Some(worker) = workers.get_mut(&seat.worker) else { continue };
                worker.used.take(&spec.common(task).resources, &seat.devices);
                worker.holders.push((span, seat));
            }
        }
        let tasks = Tasks::at(moment.time, &moment.job, &moment.spans);
        Self {
            moment,
            conditions,
            workers,
            tasks,
            groups: ByGroup::default(),
            holders: BTreeMap::new(),
            unknown: Vec::new(),
        }
    }

    fn not_known(&mut self, text: String) {
        if !self.unknown.contains(&text) && self.unknown.len() < LISTED_MAX {
            self.unknown.push(text);
        }
    }

    fn task(&mut self, no: TaskNo, index: Option<u32>) -> TaskExplainDoc {
        let moment = self.moment;
        let spec = &moment.job.spec;
        let task = &spec.tasks[no.0 as usize];
        let name = &task.name;
        let spans = self.tasks.spans(no, index);
        let progress = Progress::at(moment.time, &spans);
        let count = if index.is_some() { 1 } else { task.count() };
        let mut doc = TaskExplainDoc { task: name.to_string(), ..TaskExplainDoc::default() };
        if progress.was_rerun {
            let what =
                if spec.group_of(no).is_some() { "rerun or the restart of its group" } else { "rerun" };
            self.not_known(format!(
                "task {name} had ended and ran again; the time of the {what} is not recorded"
            ));
        }
        if progress.running + progress.ended >= count {
            doc.state = if progress.running > 0 { "running" } else { "ended" }.into();
            return doc;
        }
        if moment.job.tasks[no.0 as usize].1 && progress.next.is_none() {
            self.not_known(format!("task {name} was cancelled or skipped, possibly before that time"));
        }
        let names = |tasks: &[TaskNo]| listed(tasks.iter().map(|no| &*spec.tasks[no.0 as usize].name));
        let at_limit = task.max_running().filter(|max| self.tasks.progress(no).running >= *max);
        let (state, reason) = match (self.tasks.allowed(no), at_limit) {
            (Allowed::Skipped, _) => {
                ("skipped", Some("the results of the tasks that it needs did not allow it to run".to_owned()))
            }
            (Allowed::Waited(open), _) => ("waiting", Some(format!("it waited for {}", names(&open)))),
            (Allowed::Unsure(unsure), _) => (
                "unknown",
                Some(format!("it needs {}, whose state at that time is not recorded", names(&unsure))),
            ),
            (Allowed::Yes, Some(max)) => {
                ("waiting", Some(format!("the array was at its limit of {max} running")))
            }
            (Allowed::Yes, None) => ("waiting", self.wait_for_peers(no)),
        };
        doc.state = state.into();
        let waiting = count - progress.running - progress.ended;
        let stopped = spec.group_of(no).and_then(|group| self.group(group).last_stop);
        let backoff = PastBackoff::at(moment.time, spec.common(task), &spans, waiting, stopped);
        // Room on the workers only matters if the task may have been free to start.
        let is_blocked = reason.is_some() || backoff.is_some_and(|backoff| backoff.is_certain(moment.time));
        doc.blockers.extend(reason.map(whole));
        doc.blockers.extend(backoff.map(|backoff| whole(backoff.reason(moment.time))));
        let of_group = || spec.group_of(no).map(|group| self.group(group)).filter(|it| !it.runs)?.outage;
        let outage = self.outage(no, index).or_else(of_group);
        doc.blockers.extend(outage.map(whole));
        if !is_blocked {
            self.add_workers(&mut doc, no);
        }
        if progress.was_held {
            self.not_known(format!("task {name} had no retry after a failure of the platform; the time of a release is not recorded"));
        }
        if progress.was_retried {
            self.not_known(format!(
                "task {name} had failed before; the end of its retry delay is not recorded"
            ));
        }
        doc.notes
            .extend(progress.next.map(|next| format!("its next attempt was placed at {}", rfc3339(next.0))));
        doc
    }

    fn group(&self, group: &TaskGroup) -> PastGroup {
        let job = &self.moment.job;
        let unready = |peer: &TaskNo| {
            let what = match self.tasks.allowed(*peer) {
                Allowed::Yes => return None,
                Allowed::Skipped => "was skipped",
                Allowed::Waited(_) => "was not ready",
                Allowed::Unsure(_) => "may not have been ready",
            };
            let peer = &job.spec.tasks[peer.0 as usize].name;
            Some(format!("the group {} starts as a whole, and its task {peer} {what}", group.name))
        };
        self.groups.get(job.id, group, || PastGroup {
            runs: self.tasks.runs_any(&group.tasks),
            last_stop: self.tasks.last_stop(&group.tasks, self.moment.time),
            silent: group.tasks.iter().copied().find(|peer| self.is_silent_peer(*peer)),
            unready: group.tasks.iter().find_map(unready),
            outage: group.tasks.iter().find_map(|peer| self.outage(*peer, None)),
        })
    }

    /// The reason of a task with an index whose last start before that time had met an outage.
    fn outage(&self, no: TaskNo, index: Option<u32>) -> Option<String> {
        let time = self.moment.time;
        let spans = self.tasks.spans(no, index);
        let server = spans.chunk_by(|a, b| a.at.index == b.at.index).find_map(|own| {
            let end = own.iter().rfind(|span| span.placed <= time)?.end.as_ref()?;
            let outage = end.cause.server_outage().filter(|_| end.at <= time && end.retried)?;
            Some(outage.server.clone())
        })?;
        let name = &self.moment.job.spec.tasks[no.0 as usize].name;
        Some(format!("task {name} waited for the server {server}; the time of its answer is not recorded"))
    }

    /// Why the task's group let no index of it start, whatever the workers had free.
    fn wait_for_peers(&self, no: TaskNo) -> Option<String> {
        let job = &self.moment.job;
        let group = job.spec.group_of(no)?;
        let name = &group.name;
        let PastGroup { runs, silent, unready, .. } = self.group(group);
        if runs {
            let is_needed = job.spec.role_of(no).is_some_and(|role| !role.is_replaced);
            if is_needed {
                return Some(format!("it waited until all attempts of the group {name} had stopped"));
            }
            let peer = &job.spec.tasks[silent?.0 as usize].name;
            return Some(format!(
                "the group {name} started no replacement: the worker of its task {peer} stopped responding"
            ));
        }
        let progress = self.tasks.progress(no);
        let has_result = job.tasks[no.0 as usize].0.is_some();
        let was_last = has_result && progress.had_begun && progress.next.is_none();
        unready.or_else(|| {
            was_last.then(|| format!("the group {name} did not start again, and may have ended by then"))
        })
    }

    /// Whether the group needs this task, and an attempt of it was live on a lost worker. The end of its
    /// lease would restart the group, so the scheduler starts no replacement meanwhile.
    fn is_silent_peer(&self, no: TaskNo) -> bool {
        let moment = self.moment;
        let has_lost_worker = |span: &Span| {
            span.seats.iter().enumerate().any(|(rank, seat)| {
                let known = moment.workers.iter().find(|worker| worker.id == seat.worker);
                // Only the attempt still has the name of a worker that was removed since.
                let name = known.map(|worker| &worker.spec.name).or(span.worker_names.get(rank));
                name.is_some_and(|name| self.conditions.was_lost(name, known))
            })
        };
        let spans = self.tasks.spans(no, None);
        moment.job.spec.role_of(no).is_some_and(|role| !role.is_replaced)
            && spans.into_iter().any(|span| span.covers(moment.time) && has_lost_worker(span))
    }

    /// Adds what each worker had against a task that could run otherwise.
    fn add_workers(&mut self, doc: &mut TaskExplainDoc, no: TaskNo) {
        let moment = self.moment;
        let common = moment.job.spec.common(&moment.job.spec.tasks[no.0 as usize]);
        let resources = &common.resources;
        let mut reasons: BTreeMap<&str, (u64, BTreeSet<u64>)> = BTreeMap::new();
        for worker in self.workers.values() {
            let Some(reason) = worker.obstacle(resources) else {
                doc.fitting_workers += 1;
                continue;
            };
            let (count, jobs) = reasons.entry(reason).or_default();
            *count += 1;
            if reason != IN_USE {
                continue;
            }
            // If only GPUs were missing, attempts without any were not in the way.
            let lacks_more = !has_room(resources, &worker.in_service, &worker.used);
            for &(span, seat) in
                worker.holders.iter().filter(|(_, seat)| lacks_more || !seat.devices.is_empty())
            {
                self.holders.insert((span.at.job, span.at.task, span.at.index, seat.worker), (span, seat));
                jobs.extend((!moment.hidden.contains(&span.at.job)).then_some(span.at.job.0));
            }
        }
        let gone = self.conditions.gone.len() as u64;
        doc.workers = self.workers.len() as u64 + gone;
        if self.conditions.lacks_majority {
            doc.blockers.push(whole("the cluster had no majority of its members"));
        }
        let needed = common.gang.as_ref().map_or(1, |gang| u64::from(gang.min));
        if doc.workers == 0 {
            doc.blockers.push(whole("the cluster had no workers"));
        } else if needed > 1 && doc.fitting_workers + gone < needed {
            doc.blockers.push(whole(format!("the task needed {needed} workers at the same time")));
        }
        for (reason, (count, jobs)) in reasons {
            let holders = jobs.into_iter().take(NAMED_MAX).collect();
            doc.blockers.push(BlockerDoc { reason: reason.to_owned(), count, holders });
        }
        let name = &doc.task;
        let group = moment.job.spec.group_of(no);
        if let Some(group) = group.filter(|group| self.group(group).runs) {
            self.not_known(format!(
                "whether the group {} was stopping, or awaited a silent worker",
                group.name
            ));
        }
        if let Some(group) = group.filter(|group| !self.group(group).runs) {
            let group = &group.name;
            doc.blockers
                .push(whole(format!("the group {group} needed room for all its tasks at the same time")));
            self.not_known(format!("whether the whole group {group} had room; each task is checked alone"));
        } else if doc.fitting_workers >= needed && !self.conditions.lacks_majority {
            self.not_known(format!(
                "enough workers had room for task {name}, so the records do not show why it waited"
            ));
        }
        let has_topology = common.gang.as_deref().is_some_and(names_domains);
        let has_constraints = common.constraints.iter().any(|text| !always_holds(text));
        if doc.fitting_workers > 0 && (has_topology || has_constraints) {
            self.not_known(format!("whether the workers with room met the constraints of task {name}"));
        }
        if gone > 0 {
            let names = listed(self.conditions.gone.iter().copied());
            self.not_known(format!(
                "the size and state of workers that were removed or replaced since: {names}"
            ));
        }
        for text in NOT_KEPT {
            self.not_known(text.to_owned());
        }
    }

    fn past(self) -> PastDoc {
        let Self { moment, workers, holders: all, unknown, .. } = self;
        let doc = |&(span, seat): &(&Span, &Seat)| {
            let owner = moment.owners.get(&span.at.job).filter(|_| !moment.hidden.contains(&span.at.job))?;
            Some(PastHolderDoc {
                attempt: attempt_name(&owner.spec, span),
                user: owner.user.clone(),
                queue: owner.spec.queue.clone(),
                worker: workers.get(&seat.worker)?.known.spec.name.clone(),
                gpus: seat.devices.len() as u64,
                since: rfc3339(span.placed.0),
                until: span.end.as_ref().map(|end| rfc3339(end.at.0)),
            })
        };
        let holders: Vec<PastHolderDoc> = all.values().filter_map(doc).take(LISTED_MAX).collect();
        let holders_omitted = (all.len() - holders.len()) as u64;
        PastDoc { at: rfc3339(moment.time.0), holders, holders_omitted, unknown }
    }
}
