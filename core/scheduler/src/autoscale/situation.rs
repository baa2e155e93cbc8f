//! Input and output of a scaling decision.

use super::savings::Savings;
use crate::{Kept, ReservationSet, Spared, Waiting};
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::placement::{DeviceUse, WHOLE};
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, PoolScale};
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use std::collections::{BTreeMap, BTreeSet};

/// The complete input of a decision.
#[derive(Debug, Clone)]
pub struct Situation<'a> {
    pub now: Tick,
    pub fleet: &'a Fleet,
    pub scales: &'a BTreeMap<String, PoolScale>,
    pub machines: Vec<Machine<'a>>,
    /// Waiting tasks in the order of placement: by priority, then by age.
    pub waiting: Vec<Waiting<'a>>,
    /// What has to stay free so that some of them can start.
    pub kept: Kept,
    /// Last report of each provider, by pool. A pool with a driver but without a report keeps its
    /// size.
    pub groups: BTreeMap<String, GroupSeen>,
    /// Measured time from the order of an instance to its first heartbeat since the last decision,
    /// by pool, ms.
    pub boots: BTreeMap<String, u64>,
    /// Pools in which a machine joined since the last decision, also if its boot time is unknown.
    pub joined: BTreeSet<String>,
    /// The last scale-out that had all its workers after the boot timeout, by pool: the value of
    /// [`PoolScale::grown`].
    pub completed: BTreeMap<String, Tick>,
    /// Pools whose provider rejects requests or does not answer.
    pub troubles: BTreeMap<String, Trouble>,
    pub savings: Savings<'a>,
}

/// A provider rejects requests or does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// Begin of the first of the consecutive requests that failed.
    pub since: Tick,
    /// The last failure, such as `failed: no answer within 5 s`. It follows `the provider`.
    pub reason: String,
    /// The next step of an operator.
    pub hint: &'static str,
}

/// A request to a provider that failed or is not answered, as passed on by the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FailedRequest {
    /// As [`Trouble::reason`] and [`Trouble::hint`].
    pub reason: String,
    pub hint: &'static str,
    /// Time since its begin, ms.
    pub ago_ms: u64,
    /// How long the provider gets no orders, ms. 0 if it may still answer.
    pub for_ms: u64,
}

/// A worker and its instance.
#[derive(Debug, Clone)]
pub struct Machine<'a> {
    pub id: WorkerId,
    /// Workers with the same number are equal, see [`super::kind`].
    pub kind: u64,
    pub spec: &'a WorkerSpec,
    /// Numbers of its GPUs that are quarantined, or taken by other programs. No task can use them.
    pub gpus_out: Vec<u16>,
    /// The reservations of operators that include the worker.
    pub reservations: ReservationSet,
    /// The only user whose tasks it runs.
    pub owner: Option<&'a str>,
    /// Whether all of its GPUs are quarantined until an operator returns them.
    pub is_broken: bool,
    pub state: MachineState,
    /// Whether an earlier decision removes the worker. Its instance is terminated after the drain.
    pub leaves: bool,
    /// Since when the worker has no live attempts. `None` if it has some.
    pub idle_since: Option<Tick>,
    /// Since when no attempt uses any of its GPUs. `None` if one does, or if it has no GPUs.
    pub gpus_idle_since: Option<Tick>,
    /// GPU-milliseconds of work that would be lost if the attempts stopped now. Milliseconds for a
    /// worker without GPUs.
    pub at_risk_ms: u64,
    /// When the running attempts are expected to end. `None` if unknown, or if there are none.
    pub free_at: Option<Tick>,
    pub joined: Tick,
    /// Image of the instance, if the worker or the provider reports it. Workers with the oldest
    /// image are removed first.
    pub image: Option<&'a str>,
}

/// The kind of a worker, its quarantined GPUs, its reservations and its owner. Workers for which these are equal
/// can take the same tasks when they are idle.
pub(super) type Ability<'a> = (u64, &'a [u16], ReservationSet, Option<&'a str>);

impl Machine<'_> {
    pub(super) fn ability(&self) -> Ability<'_> {
        (self.kind, self.gpus_out.as_slice(), self.reservations, self.owner)
    }

    /// The quarantined GPUs, as if they were in use.
    pub(super) fn out_of_service(&self) -> Used {
        let mut used = Used::default();
        for number in &self.gpus_out {
            let memory = self.spec.devices.get(usize::from(*number)).map_or(0, |device| device.memory);
            used.devices.insert(*number, DeviceUse { milli: WHOLE, memory });
        }
        used
    }
}

/// What the autoscaler may expect of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineState {
    /// The worker accepts tasks.
    Ready,
    /// The worker registered recently or is not connected. Within a lease it either accepts tasks
    /// again or is lost. It counts as capacity, and is not removed.
    Unheard,
    /// The worker's circuit breaker is open, so it gets no tasks.
    Unusable,
    /// The worker is leaving: it is being drained, has a preemption notice, or was removed by an
    /// earlier decision.
    Leaving,
}

/// The state of a provider's instance group, as reported by its driver.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupSeen {
    /// The leader's tick at the time of the report. The report is outdated after
    /// [`super::GROUP_STALE_MS`].
    pub at: Tick,
    pub desired: u32,
    pub min: u32,
    pub max: u32,
    pub instances: Vec<InstanceSeen>,
    /// What the queued instances wait for, in the provider's words. `None` if unknown.
    pub queue: Option<String>,
    /// The last report that the provider cannot create instances.
    pub refused: Option<Refusal>,
    /// Settings of the group with which the provider may disturb the pool.
    pub warnings: Vec<String>,
    /// Number of workers of the pool that match no instance. Each may run on any instance without a
    /// worker, so none of these is terminated.
    pub unlisted: u32,
    /// Number of instances without a worker on which these workers probably run.
    pub guests: u32,
}

/// A provider could not create the ordered instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The leader's tick at the time of the report.
    pub at: Tick,
    /// In the provider's words.
    pub reason: String,
}

/// An instance of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceSeen {
    pub id: String,
    /// The worker whose label `instance_id` has this ID, if one has joined.
    pub worker: Option<WorkerId>,
    /// Since when the instance is known. If it was queued: since it left the queue.
    pub since: Tick,
    /// Since when the instance waits in the provider's queue. `None` if it does not wait.
    pub queued: Option<Tick>,
    /// Since when the instance's worker is lost. It may reconnect.
    pub lost: Option<Tick>,
    /// An operator has removed the instance's worker from the cluster, so it never returns.
    pub removed: bool,
    /// The instance is ordered, but not in service yet.
    pub booting: bool,
    /// The provider wants to terminate the instance and waits for a confirmation.
    pub held: bool,
    /// The instance is being terminated.
    pub going: bool,
    /// The instance stays in the group, but is not known to run.
    pub halt: Option<Halt>,
    /// The provider does not select the instance when it reduces the group itself.
    pub protected: bool,
    pub image: Option<String>,
}

/// What happens to an instance that is stopped, suspended or in an unknown state. It counts for the
/// maximum as long as it exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Halt {
    /// It may have an operator's data, or attempts with leases.
    Kept,
    Deleted,
    /// It has just stopped before any worker joined. It is deleted, and the scale-out has failed.
    FailedBoot,
}

/// A provider's report about an instance group, as passed on by the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupReport {
    pub desired: u32,
    pub min: u32,
    pub max: u32,
    pub instances: Vec<InstanceReport>,
    /// Names of stopped and suspended instances by ID, if the provider's tools use these instead.
    pub names: BTreeMap<String, String>,
    /// What the queued instances wait for.
    pub queue: Option<String>,
    /// Why the provider cannot create the missing instances. `None` if nothing prevents it.
    pub refused: Option<String>,
    /// Settings of the group with which the provider may disturb the pool.
    pub warnings: Vec<String>,
    /// The provider describes the group, but the last order for another size failed.
    pub orders_fail: bool,
}

/// An instance of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceReport {
    pub id: String,
    pub phase: InstancePhase,
    pub protected: bool,
    pub image: Option<String>,
}

/// Lifecycle phase of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstancePhase {
    /// The instance waits in the provider's queue, which may take days. It costs nothing yet.
    Queued,
    /// The provider cannot create the instance at the moment.
    Refused,
    Booting,
    InService,
    /// The provider wants to terminate the instance and waits for a confirmation.
    Held,
    Going,
    /// Off or terminated: all its processes have ended. It does not count for the desired capacity.
    Ended,
    /// Off, so all its processes have ended. It keeps its disks, and counts for the desired capacity.
    Stopped,
    /// Like `Stopped`, but its processes may still run or continue: it is paused, stops, or has failed.
    Suspended,
    /// In a state that the driver does not know, and names in a warning.
    Unknown,
}

/// An order to a provider. Every order may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// Set the desired capacity of the group.
    SetDesired(u32),
    /// Terminate this instance, and reduce the desired capacity by one.
    Terminate(String),
    /// Extend the wait before this instance is terminated.
    Hold(String),
    /// Confirm the termination: no attempts are left on the instance.
    Release(String),
    /// Protect these instances from scale-in by the provider.
    Protect(Vec<String>),
}

/// The result of a decision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    pub pools: Vec<PoolDecision>,
    pub unmet: Vec<Unmet>,
    /// Machines that take no more tasks without GPUs.
    pub spared: Spared,
}

/// The decision for one pool.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PoolDecision {
    pub pool: String,
    /// Number of workers that exist and stay.
    pub current: u32,
    /// Ordered instances that have not joined.
    pub booting: u32,
    /// Those of them that the provider has not confirmed.
    pub unconfirmed: u32,
    pub desired: u32,
    /// IDs of jobs that need more workers.
    pub jobs: Vec<JobId>,
    /// How long the new instances are needed in ms, and their cost in millionths of a USD. `None`
    /// if unknown.
    pub for_ms: Option<u64>,
    pub worth_micro_usd: Option<u64>,
    pub reason: String,
    /// Why the pool does not change now.
    pub hold: Option<String>,
    /// When machines are ordered again after failed scale-outs. `None` if that does not prevent any.
    pub retry_at: Option<Tick>,
    /// Number of waiting indices that could run in this pool, since when the oldest waits, and
    /// their requested GPUs in thousandths. In a pool without GPUs, thousandths of CPUs.
    pub waiting: u64,
    pub oldest: Option<Tick>,
    pub asked_milli: u64,
    /// Workers to remove in this order: those that are already leaving, then those chosen now.
    pub remove: Vec<WorkerId>,
    /// The workers chosen now, which have to be drained.
    pub chosen: Vec<WorkerId>,
    /// Its busy machines for whose tasks cheaper ones are ready.
    pub replacements: Vec<crate::Replacement>,
    /// Its attempts for which a provider has delivered only a part of the cheaper machines.
    pub stranded: Vec<muster_model::ids::Token>,
    /// Number of the desired machines that are headroom.
    pub headroom: u32,
    /// Which busy workers `consolidate_after` does not replace now: one text for each reason.
    pub not_consolidated: Vec<String>,
    /// Instances that never joined, whose workers are lost for long, or whose workers were removed,
    /// and stopped ones that are not kept. They are terminated without a drain.
    pub stuck: Vec<String>,
    /// What operators have to know or correct: settings of the provider's group, machines that are
    /// not terminated, and machines that are smaller than the template.
    pub warnings: Vec<String>,
    /// Why the last request to the provider failed. `None` if it succeeded.
    pub trouble: Option<Trouble>,
    /// The new scaling state, if it changes. Apply sets its generation.
    pub scale: Option<PoolScale>,
}

/// Waiting tasks that no pool can serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unmet {
    pub job: JobId,
    pub task: TaskNo,
    /// ID of the task, such as `42.train`. Empty until code that knows the job sets it.
    pub name: String,
    pub count: u64,
    pub reason: String,
}

impl Decision {
    /// Jobs with tasks that get no machine, unless a suitable pool grows for other tasks.
    #[must_use]
    pub fn unserved(&self) -> BTreeSet<JobId> {
        let mut jobs: BTreeSet<JobId> = self.unmet.iter().map(|unmet| unmet.job).collect();
        for job in self.pools.iter().filter(|pool| pool.desired > pool.current).flat_map(|pool| &pool.jobs) {
            jobs.remove(job);
        }
        jobs
    }
}
