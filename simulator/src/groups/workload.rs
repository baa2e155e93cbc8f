//! Jobs with groups. Each group fits on the two smallest machines and in every quota, but several do not.

use crate::machines::habits::with_keeps;
use crate::machines::hangs::with_stalls;
use crate::machines::process::Fate;
use crate::mutations::Plant;
use crate::replicas::member::Origin;
use crate::rng::Rng;
use crate::users::accounts::announced;
use crate::users::queues::with_queue;
use crate::users::servers::ENDLESS_MS;
use crate::users::workload::{common, with_leases};
use crate::world::World;
use muster_agent::StartOrder;
use muster_model::access::grants::FIRST_USER;
use muster_model::command::{Command, Request};
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::{
    ArraySpec, IndexRange, Indices, JobSpec, Need, NeedWhen, OutputSpec, Run, TaskCommon, TaskExtra,
    TaskSpec, TriggerRule,
};
use muster_model::jobs::retry::{Backoff, RetryPolicy};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};
use muster_model::training::group::TaskGroup;
use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources};

/// A task that runs until its group stops it.
pub(crate) const HUB: &str = "hub";
/// The queue of two groups that get into a deadlock. The group that has started last always has room for its
/// replacements, so a deadlock needs capacity that shrinks for good, which no fault of a run does.
const RIVALS: &str = "rivals";
const RIVAL_CPU_MILLI: u64 = 500;

impl World {
    pub(crate) fn plan_groups(&mut self) {
        let mut rng = Rng::new(self.options.seed, "groups");
        let first = rng.below(self.options.safety_ms / 2);
        for number in 0..rng.range(2, 4) {
            let job = group_job(&mut rng, number);
            let job = with_stalls(&self.options, 100 + number, with_keeps(&mut rng, job));
            let job = with_queue(&mut rng, job);
            let delay = first + rng.below(5_000);
            self.plan_group(&mut rng, delay, job);
        }
        if self.options.cloud {
            let job = pool_job(&mut rng);
            self.plan_group(&mut rng, first, job);
        }
        if rng.chance(250) || self.planted.is(Plant::KeepsStarved) {
            (0..2).for_each(|number| self.plan_group(&mut rng, first, rival_job(number)));
        }
    }

    pub(crate) fn plan_group(&mut self, rng: &mut Rng, delay: u64, job: JobSpec) {
        let job = with_leases(rng, job, self.options.long_leases);
        let request = self.clients.request();
        self.oracle.reference.written(&request.id, &job);
        let spec = SpecBytes::encode(&job);
        self.plan_op(delay, Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }, false);
    }

    /// The fate of a process, with what its part in a group changes.
    pub(crate) fn fate_in_group(&self, order: &StartOrder, fate: Fate) -> Fate {
        let Some(job) = self.oracle.reference.spec(order.at.job) else { return fate };
        let is_hub = job.task(order.at.task).is_some_and(|task| &*task.name == HUB);
        if is_hub && fate.outcome == Outcome::Exit(0) {
            Fate { run_ms: ENDLESS_MS, ..fate }
        } else if job.queue == RIVALS && order.number == 1 {
            Fate { outcome: Outcome::Exit(1), ..fate }
        } else {
            fate
        }
    }

    /// While both rivals wait for their replicas, an operator limits their queue to what their hubs hold.
    pub(super) fn squeeze_rivals(&mut self) {
        let starved = self.oracle.groups.starved.keys().filter_map(|id| self.oracle.reference.spec(id.job));
        let rivals = starved.filter(|job| job.queue == RIVALS).count();
        let Some(leader) = self.cluster.leader.filter(|_| rivals == 2) else { return };
        let request = Request { id: format!("queue-{RIVALS}"), user: FIRST_USER.to_owned() };
        // Only a mixed run has the time for the deadlock of protected groups.
        let settings = vec![
            QueueSetting::UserLimit(Counted::Cpus, Some(2 * RIVAL_CPU_MILLI)),
            QueueSetting::Preemption(Some(!self.options.mixed)),
        ];
        let change = Box::new(QueueChange::Set { queue: RIVALS.to_owned(), settings });
        let entry = vec![announced(FIRST_USER, String::new(), 1), Command::ChangeQueue { request, change }];
        self.propose(leader, entry, Origin::NoCaller);
    }
}

/// Replicas, mostly with a hub, and some with helpers, a task before the group and one after it.
fn group_job(rng: &mut Rng, number: u64) -> JobSpec {
    let mut job = empty_job(format!("group-{number}"), rng.range(0, 100) as u8);
    let before = rng.chance(300).then(|| add_task(&mut job, "before", common(rng), 1, None));
    let mut replica = small(rng);
    replica.rule = rng.pick(&[TriggerRule::AllSuccess, TriggerRule::AllDone]);
    let count = rng.range(1, 3) as u32;
    match rng.below(3) {
        0 if count < 3 => replica.gang = Some(Box::new(gang_of_two())),
        1 if count < 3 => {
            replica.resources.gpus = Some(GpuRequest { amount: GpuAmount::Whole(1), ..GpuRequest::default() })
        }
        _ => {}
    }
    let replicas = add_task(&mut job, "replica", replica, count, before);
    let mut tasks = vec![replicas];
    let mut replaced = Vec::from_iter(rng.chance(750).then_some(replicas));
    let has_hub = rng.chance(700);
    if has_hub {
        tasks.push(add_task(&mut job, HUB, TaskCommon { timeout_ms: None, ..small(rng) }, 1, None));
    }
    if !has_hub || rng.chance(400) {
        let helpers = add_task(&mut job, "helper", small(rng), rng.range(1, 2) as u32, None);
        tasks.push(helpers);
        replaced.extend(rng.chance(500).then_some(helpers));
    }
    if rng.chance(400) {
        add_task(&mut job, "after", common(rng), 1, Some(rng.pick(&tasks)));
    }
    let ends_with = (has_hub || rng.chance(300)).then_some(replicas);
    job.add_group(TaskGroup { name: "all".to_owned(), tasks, ends_with }, &replaced);
    job
}

/// Replicas that need two machines of a pool.
fn pool_job(rng: &mut Rng) -> JobSpec {
    let gang = rng.chance(500).then(|| Box::new(gang_of_two()));
    let count = if gang.is_some() { 1 } else { 2 };
    let replica = TaskCommon { gang, ..plain(crate::cloud::faults::CPU_MILLI) };
    with_hub(empty_job("pool-group".to_owned(), 50), replica, count)
}

/// Its replica fails once, and then waits long enough for the other rival to fail too.
pub(crate) fn rival_job(number: u64) -> JobSpec {
    let mut replica = plain(RIVAL_CPU_MILLI);
    replica.retry.backoff = Backoff { initial_ms: 30_000, max_ms: 30_000, ..Backoff::default() };
    with_hub(JobSpec { queue: RIVALS.to_owned(), ..empty_job(format!("rival-{number}"), 50) }, replica, 1)
}

fn with_hub(mut job: JobSpec, replica: TaskCommon, count: u32) -> JobSpec {
    let hub = add_task(&mut job, HUB, plain(RIVAL_CPU_MILLI), 1, None);
    let replicas = add_task(&mut job, "replica", replica, count, None);
    job.add_group(
        TaskGroup { name: "all".to_owned(), tasks: vec![hub, replicas], ends_with: Some(replicas) },
        &[replicas],
    );
    job
}

pub(crate) fn empty_job(name: String, priority: u8) -> JobSpec {
    JobSpec { name, priority, queue: "default".to_owned(), ..JobSpec::default() }
}

pub(crate) fn gang_of_two() -> Gang {
    Gang { min: 2, max: 2, ..Gang::default() }
}

pub(crate) fn plain(cpu_milli: u64) -> TaskCommon {
    TaskCommon {
        resources: Resources { cpu_milli, memory: 1 << 30, disk: 0, gpus: None },
        retry: RetryPolicy { attempts: 3, ..RetryPolicy::default() },
        ..TaskCommon::default()
    }
}

/// Random settings with at most one CPU.
fn small(rng: &mut Rng) -> TaskCommon {
    TaskCommon { resources: plain(rng.pick(&[500, 1_000, 1_000])).resources, ..common(rng) }
}

pub(crate) fn add_task(
    job: &mut JobSpec,
    name: &str,
    common: TaskCommon,
    count: u32,
    needs: Option<TaskNo>,
) -> TaskNo {
    let no = job.tasks.len() as u32;
    let indices = Indices::Ranges(vec![IndexRange { first: 0, count, step: 1 }]);
    let array = (count > 1).then_some(ArraySpec { count, indices, max_running: None });
    let output = OutputSpec { name: "out".into(), path: "out".into(), is_per_rank: false };
    let outputs = Vec::from_iter((name != HUB).then_some(output));
    job.commons.push(common);
    job.tasks.push(TaskSpec {
        name: name.into(),
        run: Run::Exec(["/bin/true", name].into_iter().collect()),
        needs: needs.into_iter().map(|task| Need { task, when: NeedWhen::Unsaid }).collect(),
        common: no,
        extra: Some(Box::new(TaskExtra { array, outputs, ..TaskExtra::default() })),
    });
    TaskNo(no)
}
