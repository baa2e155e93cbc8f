//! Test helper: applies commands with growing log indices, and after each command checks that the
//! rows match the state.

use crate::{Applied, Entry, State};
use muster_model::command::{Command, Placement, Report, ReportKind, Request, Target};
use muster_model::cost::budget::{Budget, OnExceed};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::checkpoint::{Checkpoint, Part, Saved, Sha256};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::{
    ArraySpec, CheckpointSpec, Deadline, IndexRange, Indices, JobSpec, Need, NeedWhen, Run, TaskCommon,
    TaskExtra, TaskSpec, TriggerRule,
};
use muster_model::jobs::placement::Seat;
use muster_model::jobs::retry::{Backoff, RetryPolicy};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::jobs::{after::Condition, batch::Batch};
use muster_model::queues::PastUse;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::training::stall::{StallAction, StallSpec};
use muster_model::workers::resources::{GpuAmount, GpuLink, GpuRequest};
use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
use std::collections::BTreeMap;

/// A group whose head `t0` runs on `w1`. Its replica `t1` on `w2` has just crashed.
pub struct CrashedGroup {
    pub test: TestState,
    pub ended: Vec<crate::History>,
}

impl CrashedGroup {
    pub fn new(attempts: u32) -> Self {
        let mut test = TestState::with_worker(0);
        test.register("w2", 0, "a", &[]);
        let job = TestJob::new().task(&[]).lease(60_000).task(&[]).retry(attempts, 0);
        test.submit(&job.group(&[0, 1], Some(1), &[1]));
        let replica = at(1, 1, 0);
        let placements = vec![
            Placement::single(at(1, 0, 0), Seat::whole(WorkerId(1), &[])),
            Placement::single(replica, Seat::whole(WorkerId(2), &[])),
        ];
        test.apply(Command::ApplyPlan { placements });
        let token = test.state.attempt_of(replica).expect("live").token;
        test.start(2, token.0, replica);
        test.tick += 60_000;
        let outcome = Outcome::Exit(1);
        let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 60_000, remnants: Vec::new() };
        let reports = vec![Report { token, rank: 0, at: replica, kind }];
        let incarnation = Incarnation("a".to_owned());
        let applied = test.apply(Command::Reports { worker: WorkerId(2), incarnation, reports });
        Self { test, ended: applied.changes.history }
    }
}

/// A state with its log index and clock.
pub struct TestState {
    pub state: State,
    pub index: u64,
    pub tick: u64,
    pub wall: Wall,
    requests: u64,
}

/// A job with the tasks `t0`, `t1` …
pub struct TestJob(JobSpec);

impl TestJob {
    pub fn new() -> Self {
        Self(JobSpec {
            name: "job".to_owned(),
            queue: "default".to_owned(),
            priority: 50,
            labels: BTreeMap::new(),
            env: BTreeMap::new(),
            workdir: None,
            params: BTreeMap::new(),
            compat_slurm: false,
            budget: None,
            commons: Vec::new(),
            tasks: Vec::new(),
            ..JobSpec::default()
        })
    }

    /// Adds a task that needs `needs`. The following methods change its settings.
    pub fn task(mut self, needs: &[u32]) -> Self {
        let no = self.0.tasks.len();
        self.0.commons.push(TaskCommon::default());
        self.0.tasks.push(TaskSpec {
            name: format!("t{no}").into(),
            run: Run::Exec(["true"].into_iter().collect()),
            needs: needs.iter().map(|n| Need { task: TaskNo(*n), when: NeedWhen::Unsaid }).collect(),
            common: no as u32,
            extra: None,
        });
        self
    }

    fn last(&mut self) -> &mut TaskCommon {
        self.0.commons.last_mut().expect("a task first")
    }

    pub fn rule(mut self, rule: TriggerRule) -> Self {
        self.last().rule = rule;
        self
    }

    pub fn cpus(mut self, milli: u64) -> Self {
        self.last().resources.cpu_milli = milli;
        self
    }

    pub fn gpus(self, count: u32) -> Self {
        self.amount(GpuAmount::Whole(count))
    }

    pub fn amount(mut self, amount: GpuAmount) -> Self {
        self.last().resources.gpus = Some(GpuRequest { amount, ..GpuRequest::default() });
        self
    }

    /// Requests one GPU of this model for the last task.
    /// A part of these bytes, in a cluster whose smallest GPU has `smallest` bytes.
    pub fn part(mut self, bytes: u64, smallest: u64) -> Self {
        let mut request =
            GpuRequest { amount: GpuAmount::Fraction(1), part_bytes: bytes, ..GpuRequest::default() };
        request.expect_part_on(smallest);
        self.last().resources.gpus = Some(request);
        self
    }

    pub fn one_gpu_of(self, model: &str) -> Self {
        self.gpus_of(1, model)
    }

    /// Requests GPUs of this model for the last task.
    pub fn gpus_of(self, count: u32, model: &str) -> Self {
        let mut job = self.gpus(count);
        job.last().resources.gpus.get_or_insert_default().model = vec![model.to_owned()];
        job
    }

    /// Sets the GPU models that the last task accepts, the best first.
    pub fn models(mut self, models: &[&str]) -> Self {
        self.last().resources.gpus.get_or_insert_default().model =
            models.iter().map(|&it| it.to_owned()).collect();
        self
    }

    /// Sets the required link between the GPUs of the last task.
    pub fn link(mut self, link: GpuLink) -> Self {
        self.last().resources.gpus.get_or_insert_default().link = link;
        self
    }

    /// Makes the last task a gang.
    pub fn workers(mut self, min: u32, max: u32) -> Self {
        self.last().gang = Some(Box::new(Gang { min, max, ..Gang::default() }));
        self
    }

    /// Requires the same value of this label on all workers of the last task, which is a gang.
    pub fn require(mut self, label: &str) -> Self {
        self.last().gang.as_mut().expect("a gang").require = Some(label.to_owned());
        self
    }

    pub fn segment(mut self, size: u32) -> Self {
        self.last().gang.as_mut().expect("a gang").segment = size;
        self
    }

    pub fn spares(mut self, spares: u32) -> Self {
        self.last().gang.as_mut().expect("a gang").spares = spares;
        self
    }

    /// Lets the gang grow to these sizes, or to any if there are none.
    pub fn grows_to(mut self, sizes: &[u32]) -> Self {
        let gang = self.last().gang.get_or_insert_default();
        gang.grow = true;
        gang.sizes = sizes.to_vec();
        self
    }

    pub fn constraint(mut self, text: &str) -> Self {
        self.last().constraints.push(text.to_owned());
        self
    }

    pub fn with_gang(mut self, gang: Gang) -> Self {
        self.last().gang = Some(Box::new(gang));
        self
    }

    pub fn queue(mut self, queue: &str) -> Self {
        self.0.queue = queue.to_owned();
        self
    }

    /// Sets the job's budget.
    pub fn budget(mut self, micro_usd: u64, on_exceed: OnExceed) -> Self {
        self.0.budget = Some(Budget::new(micro_usd, on_exceed));
        self
    }

    /// Sets the job's name. Circuit breakers treat another name as another command.
    pub fn named(mut self, name: &str) -> Self {
        self.0.name = name.to_owned();
        self
    }

    pub fn priority(mut self, priority: u8) -> Self {
        self.0.priority = priority;
        self
    }

    /// Sets the number of attempts, and a delay of exactly `wait_ms`, doubled each time.
    pub fn retry(mut self, attempts: u32, wait_ms: u64) -> Self {
        let backoff = Backoff { initial_ms: wait_ms, jitter_permille: 0, ..Backoff::default() };
        self.last().retry = RetryPolicy { attempts, backoff, ..RetryPolicy::default() };
        self
    }

    /// Sets the number of kept checkpoints.
    pub fn keep(mut self, keep: u32) -> Self {
        self.last().checkpoint = Some(Box::new(CheckpointSpec { keep, ..CheckpointSpec::default() }));
        self
    }

    /// Changes other settings of the last task.
    pub fn with_common(mut self, change: impl FnOnce(&mut TaskCommon)) -> Self {
        change(self.last());
        self
    }

    /// As `from_checkpoint` with this name, which the member has resolved to `from`.
    pub fn starting_at(mut self, name: &str, from: muster_model::training::guard::Continued) -> Self {
        self.0.from_checkpoint = Some(name.to_owned());
        self.with_common(|common| common.process.continues = Some(Box::new(from)))
    }

    /// Lets the last task's checkpoints be committed automatically.
    pub fn watch(mut self) -> Self {
        self.last().checkpoint.get_or_insert_default().watch = Some("*.pt".into());
        self
    }

    /// Gives the last task outputs, whose names are their paths.
    pub fn outputs(mut self, paths: &[&str]) -> Self {
        let output = |path: &&str| muster_model::jobs::job_spec::OutputSpec {
            name: (*path).into(),
            path: (*path).into(),
            is_per_rank: false,
        };
        let task = self.0.tasks.last_mut().expect("a task");
        task.extra.get_or_insert_default().outputs = paths.iter().map(output).collect();
        self
    }

    /// Gives the last task a `checkpoint.dir`.
    pub fn dir(mut self) -> Self {
        self.last().checkpoint.get_or_insert_default().dir = Some("out".into());
        self
    }

    /// Gives the last task a `checkpoint.resume`.
    pub fn resume_command(mut self) -> Self {
        self.last().checkpoint.get_or_insert_default().resume = Some(Box::new(Run::Shell("resume".into())));
        self
    }

    /// Lets the last task save when it gets SIGUSR1, which is also sent each hour.
    pub fn saves_on_signal(mut self) -> Self {
        self.last().checkpoint.get_or_insert_default().every_ms = Some(3_600_000);
        self.last().stop.signal = 10;
        self
    }

    /// Sets the first signal of a stop of the last task.
    pub fn stops_with(mut self, signal: i32) -> Self {
        self.last().stop.signal = signal;
        self
    }

    /// Sets an environment variable of the last task.
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.last().env.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn speeds(mut self, speeds: &[(&str, u64)]) -> Self {
        self.last().process.gpu_speeds =
            speeds.iter().map(|(model, speed)| ((*model).to_owned(), *speed)).collect();
        self
    }

    pub fn after(mut self, groups: Vec<Vec<Condition>>) -> Self {
        self.0.after = groups;
        self
    }

    pub fn batch(mut self, no_requeue: bool) -> Self {
        self.0.compat_slurm = true;
        self.0.batch = Some(Box::new(Batch { no_requeue, ..Batch::default() }));
        self
    }

    /// Makes its tasks the components of a heterogeneous job.
    pub fn heterogeneous(mut self) -> Self {
        let components =
            vec![muster_model::training::components::Component::default(); self.0.tasks.len() - 1];
        self.0.compat_slurm = true;
        self.0.batch = Some(Box::new(Batch { components, ..Batch::default() }));
        self
    }

    pub fn timeout(mut self, ms: u64) -> Self {
        self.last().timeout_ms = Some(ms);
        self
    }

    pub fn packages(mut self) -> Self {
        self.last().process.packages = Some("uv.lock".into());
        self
    }

    /// Adds an input from outside of the cluster.
    pub fn input(mut self, url: &str, digest: &str) -> Self {
        let input = muster_model::artifacts::task_artifacts::PinnedInput {
            name: "data".to_owned(),
            written: url.to_owned(),
            source: url.to_owned(),
            reference: url.to_owned(),
            digest: digest.to_owned(),
            checkpoint: None,
        };
        let artifacts = self.last().artifacts.get_or_insert_default();
        "default".clone_into(&mut artifacts.namespace);
        artifacts.inputs.push(input);
        self
    }

    pub fn total_timeout(mut self, ms: u64) -> Self {
        self.last().total_timeout_ms = Some(ms);
        self
    }

    /// Makes the last task one without an end.
    pub fn forever(mut self) -> Self {
        self.last().process.has_no_end = true;
        self
    }

    pub fn lease(mut self, ms: u64) -> Self {
        self.last().lease_ms = Some(ms);
        self
    }

    pub fn deadline(mut self, within_ms: u64, work_ms: u64) -> Self {
        self.last().deadline = Some(Box::new(Deadline { within_ms, work_ms }));
        self
    }

    pub fn array(mut self, count: u32, max_running: Option<u32>) -> Self {
        let indices = Indices::Ranges(vec![IndexRange { first: 0, count, step: 1 }]);
        let extra =
            TaskExtra { array: Some(ArraySpec { count, indices, max_running }), ..TaskExtra::default() };
        self.0.tasks.last_mut().expect("a task first").extra = Some(Box::new(extra));
        self
    }

    /// Sets the `when:` condition. Must be called after `array`.
    pub fn when(mut self, text: &str) -> Self {
        let task = self.0.tasks.last_mut().expect("a task first");
        task.extra.get_or_insert_default().when = Some(text.into());
        self
    }

    /// Makes a group of tasks that are complete.
    pub fn group(mut self, tasks: &[u32], ends_with: Option<u32>, replaced: &[u32]) -> Self {
        let numbers = |all: &[u32]| all.iter().copied().map(TaskNo).collect::<Vec<TaskNo>>();
        let name = format!("g{}", self.0.groups.len());
        let group = muster_model::training::group::TaskGroup {
            name,
            tasks: numbers(tasks),
            ends_with: ends_with.map(TaskNo),
        };
        self.0.add_group(group, &numbers(replaced));
        self
    }

    pub fn bytes(&self) -> SpecBytes {
        SpecBytes::encode(&self.0)
    }
    /// The last task stalls after 3 s without progress.
    pub fn stall(mut self, action: StallAction) -> Self {
        let stall = StallSpec {
            after_ms: 3_000,
            start_ms: 9_000,
            action,
            on: Vec::new(),
            has_stated_attempts: false,
            has_stated_start: false,
            is_early: false,
        };
        self.last().process.stall = Some(Box::new(stall));
        self
    }
    /// The last task has `stall: {early: true}`.
    pub fn early_stall(self) -> Self {
        let mut job = self.stall(StallAction::Restart);
        if let Some(stall) = &mut job.last().process.stall {
            stall.after_ms = StallSpec::NO_LIMIT_MS;
            stall.start_ms = StallSpec::NO_LIMIT_MS;
            stall.is_early = true;
        }
        job
    }
}

pub fn whole(job: u64) -> Target {
    Target { job: JobId(job), task: None, index: None }
}

pub fn at(job: u64, task: u32, index: u32) -> IndexRef {
    IndexRef::new(JobId(job), TaskNo(task), index)
}

/// A stored part with this step, and a manifest digest that consists of `manifest`.
pub fn stored(step: u64, manifest: u8) -> Saved {
    let part = Part { manifest: Sha256([manifest; 32]), size: 7, files: 1, ..Part::default() };
    Saved {
        step,
        part,
        single: false,
        took_ms: step,
        mark: Default::default(),
        grade: Default::default(),
        scores: None,
        results: Default::default(),
    }
}

pub fn worker_spec(name: &str, cpus: u64, gpus: usize) -> WorkerSpec {
    let device = |n| Device {
        uuid: format!("{name}-{n}"),
        model: "H100-80GB".to_owned(),
        memory: 80 << 30,
        compute_capability: 90,
        simulated: true,
        ..Device::default()
    };
    WorkerSpec {
        name: name.to_owned(),
        pool: "default".to_owned(),
        cpu_milli: cpus * 1_000,
        memory: 64 << 30,
        disk: 1 << 40,
        devices: (0..gpus).map(device).collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..WorkerSpec::default()
    }
}

impl TestState {
    /// An empty state.
    pub fn new() -> Self {
        Self { state: State::new(), index: 0, tick: 0, wall: Wall(0), requests: 0 }
    }

    /// A state with worker 1, `w1`, which has 8 CPUs and this number of GPUs.
    pub fn with_worker(gpus: usize) -> Self {
        let mut test = Self::new();
        test.register("w1", gpus, "a", &[]);
        test
    }

    pub fn register(&mut self, name: &str, gpus: usize, incarnation: &str, held: &[u64]) -> Reply {
        let held = held.iter().map(|t| Token(*t)).collect();
        self.apply(Command::Register {
            spec: Box::new(worker_spec(name, 8, gpus)),
            incarnation: Incarnation(incarnation.to_owned()),
            held,
        })
        .reply
    }

    /// Registers a worker without GPUs. `isolation` is as in [`WorkerSpec::isolation`].
    pub fn register_with_isolation(&mut self, name: &str, incarnation: &str, isolation: &str) {
        let spec = Box::new(WorkerSpec { isolation: isolation.to_owned(), ..worker_spec(name, 8, 0) });
        self.apply(Command::Register {
            spec,
            incarnation: Incarnation(incarnation.to_owned()),
            held: Vec::new(),
        });
    }

    /// The lease of worker 1 expired.
    pub fn lose(&mut self, incarnation: &str) -> Reply {
        let incarnation = Incarnation(incarnation.to_owned());
        self.apply(Command::LoseWorker { worker: WorkerId(1), incarnation }).reply
    }

    pub fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let stamp = Stamp { wall: self.wall, tick: Tick(self.tick) };
        let applied = self.state.apply(Entry { index: self.index, stamp, command: &command });
        assert_eq!(self.state.check(), Ok(()), "after {command:?}");
        applied
    }

    /// Removes the jobs that ended before this tick, after the leader has written their records.
    pub fn retire(&mut self, before: Tick) -> Applied {
        self.apply(self.state.all_records_written());
        self.apply(Command::Retire { before })
    }

    /// Like [`Self::apply`], without the check, which takes long in a large state.
    pub fn apply_unchecked(&mut self, command: &Command) -> Applied {
        self.index += 1;
        let stamp = Stamp { wall: self.wall, tick: Tick(self.tick) };
        self.state.apply(Entry { index: self.index, stamp, command })
    }

    pub fn request(&mut self) -> Request {
        self.requests += 1;
        Request { id: format!("r{}", self.requests), user: "ann".to_owned() }
    }

    pub fn submit(&mut self, job: &TestJob) -> u64 {
        self.submit_as("ann", job)
    }

    pub fn submit_as(&mut self, user: &str, job: &TestJob) -> u64 {
        let request = Request { user: user.to_owned(), ..self.request() };
        match self
            .apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None })
            .reply
        {
            Reply::Submitted { job, .. } => job.0,
            other => panic!("{other:?}"),
        }
    }

    pub fn place(&mut self, at: IndexRef, devices: &[u16]) -> Option<u64> {
        self.place_on(1, at, devices)
    }

    pub fn place_on(&mut self, worker: u64, at: IndexRef, devices: &[u16]) -> Option<u64> {
        self.grant(Placement::single(at, Seat::whole(WorkerId(worker), devices)))
    }

    /// Applies a placement. Returns the token, or `None` if it was refused.
    pub fn grant(&mut self, placement: Placement) -> Option<u64> {
        match self.apply(Command::ApplyPlan { placements: vec![placement] }).reply {
            Reply::Placed { accepted, .. } => accepted.first().map(|t| t.0),
            other => panic!("{other:?}"),
        }
    }

    /// Places a gang on these workers in the order of its ranks, without devices, with port 20000.
    pub fn gang(&mut self, at: IndexRef, workers: &[u64]) -> Option<u64> {
        let seats = workers.iter().map(|w| Seat::whole(WorkerId(*w), &[])).collect();
        self.grant(Placement { at, seats, port: 20_000 })
    }

    /// A worker reports that an attempt runs.
    pub fn start(&mut self, worker: u64, token: u64, at: IndexRef) {
        self.report(worker, Report { token: Token(token), rank: 0, at, kind: ReportKind::Running });
    }

    /// Worker 1 reports the end of an attempt. Returns the cause if the attempt ended.
    pub fn end(&mut self, token: u64, at: IndexRef, outcome: Outcome) -> Option<Cause> {
        self.end_rank(1, token, 0, at, outcome)
    }

    /// A worker reports the end of a rank. Returns the cause if the attempt ended.
    pub fn end_rank(
        &mut self,
        worker: u64,
        token: u64,
        rank: u32,
        at: IndexRef,
        outcome: Outcome,
    ) -> Option<Cause> {
        let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() };
        let applied = self.report(worker, Report { token: Token(token), rank, at, kind });
        applied.events.into_iter().find_map(|e| match e {
            Event::AttemptEnded { cause, .. } => Some(cause),
            _ => None,
        })
    }

    /// A rank reports a stored part. Returns whether this committed a checkpoint.
    pub fn save(&mut self, worker: u64, token: u64, rank: u32, at: IndexRef, saved: Saved) -> bool {
        let report = Report { token: Token(token), rank, at, kind: ReportKind::Saved(saved) };
        let events = self.report(worker, report).events;
        events.iter().any(|e| matches!(e, Event::CheckpointCommitted { .. }))
    }

    /// Steps of the kept checkpoints of an index, oldest first.
    pub fn kept(&self, at: IndexRef) -> Vec<u64> {
        self.state.checkpoints(at).iter().map(|c| c.step).collect()
    }

    /// Applies a report of a worker.
    pub fn report(&mut self, worker: u64, report: Report) -> Applied {
        self.apply(Command::Reports {
            worker: WorkerId(worker),
            incarnation: Incarnation("a".to_owned()),
            reports: vec![report],
        })
    }

    /// Places an index on worker 1 and ends its attempt.
    pub fn run(&mut self, at: IndexRef, outcome: Outcome) -> Option<Cause> {
        let token = self.place(at, &[]).expect("placed");
        self.end(token, at, outcome)
    }

    /// Adds a committed checkpoint that preserves this run time, as if from an earlier attempt.
    pub fn keep(&mut self, at: IndexRef, worked_ms: u64) {
        let checkpoint = Checkpoint {
            step: 1,
            token: Token(1),
            attempt: 1,
            parts: Vec::new(),
            committed: Stamp::default(),
            took_ms: 0,
            worked_ms,
            origin: None,
            protection: Default::default(),
            ..Checkpoint::default()
        };
        self.state.checkpoints.insert(at, vec![checkpoint]);
    }

    /// Sets the past use of a queue.
    pub fn set_past_use(&mut self, queue: &str, past: PastUse) {
        self.state.queues.past.insert(queue.to_owned(), past);
    }

    pub fn index_state(&self, at: IndexRef) -> IndexState {
        self.state.job(at.job).and_then(|j| j.task(at.task).indices.state(at.index)).expect("there")
    }

    pub fn job_state(&self, job: u64) -> &'static str {
        self.state.job(JobId(job)).expect("there").state().as_str()
    }
}
