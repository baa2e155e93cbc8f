//! Durable data: keys and rows. Derived maps are rebuilt from them, and nothing else of the state
//! survives a restart.

use crate::jobs::archived_job::{Archive, ArchivedJob};
use crate::jobs::job::Phase;
use crate::jobs::job::indices::{BlockRow, Memory};
use muster_format::Stored;
use muster_model::access::audit::{AuditHead, AuditRow};
use muster_model::access::grants::{Login, User, UserToken};
use muster_model::access::identity::IdentityRow;
use muster_model::access::owner::SharingRow;
use muster_model::access::secret::{Secret, SecretsKey};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::cache::CacheRow;
use muster_model::artifacts::catalog::CatalogRow;
use muster_model::automation::definition::DefinitionRow;
use muster_model::automation::notify::{JobEvent, NotifyRow};
use muster_model::cluster_event::ClusterEvent;
use muster_model::compat::version::ClusterVersion;
use muster_model::cost::accounting::{Account, JobBooks, Meter, Tab, Totals};
use muster_model::cost::budget::BudgetRow;
use muster_model::ids::{IndexRef, JobId, MemberId, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::dag::Parents;
use muster_model::jobs::flaw::{JobFlaw, Remnant};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_change::JobNote;
use muster_model::jobs::placement::Seat;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::queues::PastUse;
use muster_model::queues::queue::QueueSetting;
use muster_model::queues::reservation::Reservation;
use muster_model::reply::Reply;
use muster_model::row_key::Key;
use muster_model::services::route::RoutingRow;
use muster_model::services::service_rows::ServiceRow;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::training::timesheet::Timesheet;
use muster_model::values::ranges::Ranges;
use muster_model::workers::breaker::Breaker;
use muster_model::workers::device_record::DeviceRecord;
use muster_model::workers::earlier_incarnations::EarlierIncarnations;
use muster_model::workers::fleet::{Fleet, PoolLease, PoolScale};
use muster_model::workers::offer::Offer;
use muster_model::workers::pool::PoolRecord;
use muster_model::workers::worker::{RemovedWorker, Worker};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The value of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Row {
    Meta(Meta),
    Spec(SpecBytes),
    Job(Box<JobRow>),
    Task(Box<TaskRow>),
    Block(BlockRow),
    Artifacts(Vec<Artifact>),
    Worker(Box<Worker>),
    Live(Box<Attempt>),
    Request(RequestRow),
    Part(PartRow),
    Members(MembersRow),
    Device(Box<DeviceRecord>),
    Breaker(Box<Breaker>),
    Checkpoints(Vec<Checkpoint>),
    Pool(PoolRecord),
    Fleet(Box<Fleet>),
    Scale(PoolScale),
    Ledger(Box<Totals>),
    Account(Box<Account>),
    Meter(Box<Meter>),
    Tab(Box<Tab>),
    Spent(Box<JobBooks>),
    Budget(Box<BudgetRow>),
    Version(ClusterVersion),
    /// Only in the positional format, see [`crate::stored`].
    Leased(Box<Attempt>, u64),
    /// Only in the positional format.
    FleetLeases(Box<Fleet>, BTreeMap<String, PoolLease>),
    RemovedWorker(RemovedWorker),
    Events(EventsRow),
    Archived(Box<ArchivedJob>),
    /// Only in the positional format.
    ExtendedWorker(Box<Worker>, EarlierIncarnations, bool, bool),
    Identity(Box<IdentityRow>),
    User(User),
    UserToken(Box<UserToken>),
    Namespace(String),
    Audit(AuditHead),
    SecretsKey(SecretsKey),
    Secret(Box<Secret>),
    Login(Login),
    Queue(Vec<QueueSetting>),
    PastUse(PastUse),
    /// Only in the positional format.
    FleetOffers(Box<Fleet>, BTreeMap<String, PoolLease>, BTreeMap<String, Offer>),
    /// Only in the positional format.
    ChangedJob(Box<JobRow>, Vec<JobNote>),
    Reservation(Box<Reservation>),
    Catalog(CatalogRow),
    Cache(Box<CacheRow>),
    Notify(Box<NotifyRow>),
    Definition(Box<DefinitionRow>),
    Service(Box<ServiceRow>),
    Routing(Box<RoutingRow>),
    #[serde(skip)]
    Sharing(Box<SharingRow>),
    #[serde(skip)]
    Trial(Box<muster_model::search::trial::Trial>),
    #[serde(skip)]
    WaitingRecord(muster_model::cost::record::WaitingRecord),
    #[serde(skip)]
    Fabric(std::sync::Arc<muster_model::fabric::FabricTree>),
    #[serde(skip)]
    RecordsKey([u8; 32]),
}

/// What is known about the cluster's events. The events themselves are rows of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct EventsRow {
    /// Number of the newest event.
    pub last: u64,
    /// When the last backup was written. The list drops its event after a while.
    pub backup: Option<Wall>,
}

/// Counters of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Meta {
    pub tick: Tick,
    pub last_job: u64,
    pub last_worker: u64,
    pub last_token: u64,
}

/// A job without its specification and its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct JobRow {
    pub request: String,
    pub user: String,
    pub submitted: Stamp,
    pub started: Option<Stamp>,
    pub ended: Option<Stamp>,
    pub held: bool,
    pub cancelled: bool,
    pub first_failure: Option<Cause>,
    pub retried: u64,
    pub lost: u64,
    #[serde(skip)]
    pub notes: Vec<JobNote>,
    #[serde(skip)]
    pub flaws: Vec<JobFlaw>,
    #[serde(skip)]
    pub kept_by: Option<String>,
}

/// State of a task. Absent while the task has its initial state from the specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct TaskRow {
    pub phase: Phase,
    pub held: bool,
    pub parents: Parents,
    pub reason: Option<String>,
    /// State and memory of the only index of a task without an array.
    pub one: Option<(IndexState, Option<Memory>)>,
}

/// The stored reply to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct RequestRow {
    pub digest: [u8; 32],
    pub reply: Reply,
    pub tick: Tick,
    /// The request is kept at least as long as the row of this job.
    pub job: Option<JobId>,
}

/// IDs of members. Raft's membership determines who is a member; this row only stores which IDs are
/// used.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct MembersRow {
    /// The last assigned ID.
    pub last: MemberId,
    /// Members that have an ID but no vote yet.
    pub admissions: BTreeMap<MemberId, Admission>,
}

/// A member that is joining.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Admission {
    /// Request ID with which the member repeats its request if the answer was lost.
    pub request: String,
    pub address: String,
    /// The member that leaves in the same membership change.
    pub replace: Option<MemberId>,
}

/// An uploaded part of a submission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct PartRow {
    pub bytes: Vec<u8>,
    pub tick: Tick,
}

/// An ended attempt. Written once, and not kept in memory. Its key is (job, task, index, number).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct History {
    pub at: IndexRef,
    pub number: u32,
    pub token: Token,
    /// Seats by rank, as in the attempt.
    pub seats: Vec<Seat>,
    pub cause: Cause,
    pub placed: Stamp,
    pub started: Option<Stamp>,
    pub ended: Stamp,
    /// Whether another attempt follows automatically.
    pub retried: bool,
    /// The step that the attempt resumed from. `None` if it started without a checkpoint.
    pub resumed: Option<u64>,
    /// The newest step that the attempt committed.
    pub committed: Option<u64>,
    /// When the attempt was asked to stop.
    pub asked: Option<Stamp>,
    /// The rank of a gang that determined the cause.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::stored::or_end")]
    pub failed_rank: Option<u32>,
    /// Its flaws and its kept files.
    #[serde(skip)]
    pub remnants: Vec<Remnant>,
    /// When an interrupted attempt committed its last checkpoint. `None` before cluster version 3.
    #[serde(skip)]
    pub saved_at: Option<Stamp>,
    /// Its stalls and its straggler.
    #[serde(skip)]
    pub verdicts: muster_model::training::stall::AttemptFacts,
    /// Only of a training.
    #[serde(skip)]
    pub timesheet: Option<Box<Timesheet>>,
    /// As [`crate::State::task_paths`]. Empty for a first attempt that has succeeded.
    #[serde(skip)]
    pub paths: Vec<String>,
    /// The names of its workers by rank, which outlast the workers. Empty before cluster version 4.
    #[serde(skip)]
    pub worker_names: Vec<String>,
}

/// A signal of a user for the processes of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignalOrder {
    pub token: Token,
    pub signal: i32,
    /// Increases with each change of the job.
    pub number: u64,
    pub reach: muster_model::jobs::batch_change::Reach,
}

/// The crash of an index of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerCrash {
    pub at: IndexRef,
    /// The tick of the log entry that has ended its attempt.
    pub ended: Tick,
}

/// Rows and indices that a command changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    /// Sorted and without duplicates, except after [`Changes::append`].
    pub keys: Vec<Key>,
    /// Rows that are written again without a change.
    pub rewritten: Vec<Key>,
    pub history: Vec<History>,
    /// New events of the cluster.
    pub cluster_events: Vec<ClusterEvent>,
    /// New events of jobs.
    pub job_events: Vec<JobEvent>,
    /// New entries of the audit log with their numbers, and removed ones, in the order of the changes.
    pub audit: Vec<(u64, Option<AuditRow>)>,
    /// Jobs that were archived, with their rows, and archived jobs that were removed.
    pub archives: BTreeMap<JobId, Option<Archive>>,
    /// Tasks whose pending indices the leader's view has to read again.
    pub reread: BTreeMap<JobId, Ranges>,
    /// Single indices that may be placed again, for the leader's view.
    pub returned: Vec<IndexRef>,
    /// Signals for the leader to send. They are never stored, so a later leader does not repeat them.
    pub signals: Vec<SignalOrder>,
    /// Groups that the leader's view has to read again.
    pub groups: std::collections::BTreeSet<muster_model::training::group::GroupId>,
    /// Crashes that their group has found to be caused by another index.
    pub excused: Vec<PeerCrash>,
}

impl Changes {
    /// Marks a task whose pending indices the view has to read again.
    pub(crate) fn reread(&mut self, job: JobId, task: TaskNo) {
        self.reread.entry(job).or_default().insert(task.0);
    }

    /// Adds the changes of a later command.
    pub fn merge(&mut self, later: Self) {
        self.append(later);
        self.sort_keys();
    }

    /// Like [`Changes::merge`], for many commands: the caller sorts the keys once, after the last one.
    pub fn append(&mut self, mut later: Self) {
        if self.keys.is_empty() {
            std::mem::swap(&mut self.keys, &mut later.keys);
        }
        self.keys.append(&mut later.keys);
        self.rewritten.append(&mut later.rewritten);
        self.history.append(&mut later.history);
        self.cluster_events.append(&mut later.cluster_events);
        self.job_events.append(&mut later.job_events);
        self.audit.append(&mut later.audit);
        self.archives.extend(later.archives);
        for (job, tasks) in later.reread {
            tasks.iter().for_each(|no| self.reread(job, TaskNo(no)));
        }
        self.returned.append(&mut later.returned);
        self.signals.append(&mut later.signals);
        self.groups.append(&mut later.groups);
        self.excused.append(&mut later.excused);
    }

    /// Sorts the keys and removes duplicates.
    pub fn sort_keys(&mut self) {
        sort_keys(&mut self.keys);
    }
}

/// Sorts keys and removes duplicates. They consist of sorted runs, which the stable sort only merges.
pub(crate) fn sort_keys(keys: &mut Vec<Key>) {
    if !keys.is_sorted_by(|a, b| a < b) {
        keys.sort();
        keys.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_changes_have_each_key_once_and_in_order() {
        let of = |keys: &[Key]| Changes { keys: keys.to_vec(), ..Changes::default() };
        let (first, second) = (Key::Job(JobId(1)), Key::Job(JobId(2)));
        let mut changes = Changes::default();
        changes.append(of(&[Key::Meta, second.clone(), Key::Audit]));
        changes.merge(of(&[Key::Meta, first.clone()]));
        changes.merge(of(&[Key::Audit]));
        assert_eq!(changes.keys, [Key::Meta, first, second, Key::Audit]);
    }
}
