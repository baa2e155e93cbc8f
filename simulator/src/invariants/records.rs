//! What the invariants remember between events. The oracle owns these records.

use crate::reference::Repeated;
use muster_model::access::audit::AuditRow;
use muster_model::access::secret::SecretId;
use muster_model::artifacts::catalog::CollectionId;
use muster_model::cost::accounting::Amount;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::queues::queue::QueueSpec;
use muster_model::queues::reservation::NewReservation;
use muster_model::services::service::{Service, ServiceId};
use muster_model::workers::device_event::Returns;
use muster_model::workers::worker::Incarnation;
use muster_scheduler::autoscale::GroupReport;
use std::collections::{BTreeMap, BTreeSet};

/// Devices in quarantine with the condition for their return, and the last logged event of each
/// worker's incarnation.
#[derive(Debug, Default)]
pub struct Health {
    pub(crate) out: BTreeMap<String, Returns>,
    pub(crate) seen: BTreeMap<(WorkerId, Incarnation), u64>,
}

/// The settings of queues.
#[derive(Debug, Default)]
pub struct Quotas(pub(crate) BTreeMap<String, QueueSpec>);

/// Reservations by name, with the ticks of their start and end. `None` once one is deleted.
#[derive(Debug, Default)]
pub struct Reserved(pub(crate) BTreeMap<String, Option<(NewReservation, u64, u64)>>);

/// The record that the checks are based on.
#[derive(Debug, Default)]
pub struct Saves {
    /// The usable committed checkpoints of each index, the oldest first.
    pub all: BTreeMap<IndexRef, Vec<(u64, Token)>>,
    /// The newest step of each attempt that committed any.
    pub by_token: BTreeMap<Token, u64>,
    /// The checkpoint from which each attempt must begin.
    pub(crate) from: BTreeMap<Token, Option<(u64, Token)>>,
}

/// A rerun was applied: indices whose inputs change do not resume from a checkpoint.
pub(crate) fn on_repeated(saves: &mut Saves, repeated: &Repeated) {
    for at in &repeated.afresh {
        saves.all.remove(at);
    }
}

/// Workers under a notice.
#[derive(Debug, Default)]
pub struct Going {
    pub(crate) workers: BTreeMap<WorkerId, Incarnation>,
    /// The last registered incarnation of each worker.
    pub(crate) registered: BTreeMap<WorkerId, Incarnation>,
    /// Attempts that a notice evicted, if nothing else had stopped them before. Gangs are excluded:
    /// one of their ranks may have failed before.
    pub(crate) evicted: BTreeSet<Token>,
    pub(crate) timed_out: BTreeSet<Token>,
    /// Attempts whose processes had ended, so that a notice does not evict them.
    pub(crate) storing: BTreeSet<Token>,
}

/// The boots of each worker that have registered.
#[derive(Debug, Default)]
pub struct Boots {
    /// The newest boot of each worker, and its disk.
    pub(crate) newest: BTreeMap<WorkerId, (u32, u32)>,
    /// Boots that ended according to an accepted registration.
    pub(crate) ended: BTreeSet<(WorkerId, Incarnation)>,
}

/// The record that the checks are based on.
#[derive(Debug, Default)]
pub struct Leaving {
    pub(crate) workers: BTreeSet<WorkerId>,
    /// By member and pool, the last group report to a leader: term, time and report.
    pub(crate) told: BTreeMap<(usize, String), (u64, u64, GroupReport)>,
    /// When a worker registered: first, or again after its loss.
    pub(crate) came: BTreeMap<WorkerId, u64>,
    pub(crate) lost: BTreeSet<WorkerId>,
    /// Time since which no attempt lives.
    pub(crate) idle_since: Option<u64>,
}

/// Capacity and cost of a worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct There {
    pub(crate) gpu_milli: u64,
    /// attoUSD per millisecond.
    pub(crate) rate: u128,
    /// Unpriced time per millisecond.
    pub(crate) unpriced: u128,
}

/// The accumulated capacity up to a tick.
#[derive(Debug, Default)]
pub struct Capacity {
    pub(crate) at: u64,
    pub(crate) there: BTreeMap<WorkerId, There>,
    /// Thousandths of devices that live attempts use now.
    pub(crate) taken_now: u64,
    pub(crate) had: Amount,
    pub(crate) taken: u128,
    /// Position of the last log entry that added an amount without any time passing.
    pub(crate) added_at: u64,
}

/// Which workers ran what.
#[derive(Default)]
pub struct Tried {
    pub(crate) commands: BTreeMap<u64, BTreeSet<WorkerId>>,
    /// Workers that ran the first attempt of an index of the task.
    pub(crate) first: BTreeMap<(JobId, TaskNo), BTreeSet<WorkerId>>,
}

/// The audit log as the first member that applied each entry wrote it.
#[derive(Default)]
pub struct Audited {
    pub rows: BTreeMap<u64, AuditRow>,
    /// Calls of clients that took effect according to the log, by number.
    pub(crate) calls: BTreeSet<usize>,
    /// Those among them that were not part of a list.
    pub(crate) single: BTreeSet<usize>,
    /// Calls with a second entry.
    pub(crate) twice: BTreeSet<usize>,
    /// Tokens of users that were revoked.
    pub(crate) revoked: BTreeSet<String>,
    /// The last accepted value of each secret.
    pub(crate) secrets: BTreeMap<SecretId, Vec<u8>>,
}

pub(super) type VersionId = (CollectionId, u64);

/// The catalog after the last command.
#[derive(Default)]
pub struct Published {
    pub(crate) versions: BTreeSet<VersionId>,
    pub(crate) aliases: BTreeSet<(CollectionId, String)>,
    /// The job that made the version of each alias.
    pub(crate) producers: BTreeMap<(CollectionId, String), JobId>,
    /// The jobs that were submitted with each version as an input.
    pub(crate) readers: BTreeMap<VersionId, Vec<JobId>>,
}

/// What the attempts of cached tasks have computed.
#[derive(Default)]
pub struct Results {
    /// The key of each attempt at its grant.
    pub(crate) granted: BTreeMap<Token, String>,
    pub(crate) succeeded: BTreeSet<Token>,
    /// Indices that have reused a result at some time.
    pub(crate) reused: BTreeSet<IndexRef>,
}

/// The events and dates of a run.
#[derive(Default)]
pub struct Firings {
    /// When the schedule was stored, ms.
    pub(crate) scheduled: Option<i64>,
    pub(crate) has_triggers: bool,
    /// How often each event has occurred. A job ends again after a rerun.
    pub(crate) occurred: BTreeMap<String, u32>,
    /// The number of jobs for each event and each date.
    pub(crate) fired: BTreeMap<String, u32>,
}

/// What is known of the services from earlier commands.
#[derive(Default)]
pub struct Served {
    /// Replicas that the leader has stopped.
    pub(crate) stopped: BTreeSet<JobId>,
    /// Replicas that have ever had a reason for a replacement.
    pub(crate) replaced: BTreeSet<JobId>,
    /// The replicas that got ordinary requests after the last command.
    pub(crate) serving: BTreeSet<JobId>,
    /// The services after the last command.
    pub(crate) before: BTreeMap<ServiceId, Service>,
    /// The revision that is owed room and has none, the number of rollouts until then, and since when.
    pub(crate) starved: Option<((u32, u32), u64)>,
}

/// What cost reports and budgets must show, besides the [`Capacity`].
#[derive(Default)]
pub struct Spending {
    pub(crate) at: u64,
    /// Thousandths of CPUs of each seat without GPUs now, and their sum over time, by job.
    pub(crate) cpus: Vec<(u64, u64)>,
    pub(crate) cpu_time: BTreeMap<u64, u64>,
    /// The newest batch of the gateway that was applied.
    pub(crate) batch: u64,
    /// Since when a job runs beyond its budget, by term and job.
    pub(crate) over: BTreeMap<(u64, u64), u64>,
}
