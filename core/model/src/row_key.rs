//! Keys of the rows that store the replicated state.

use crate::access::identity::IdentityKey;
use crate::access::owner::SharingKey;
use crate::access::secret::SecretId;
use crate::artifacts::cache::CacheKey;
use crate::artifacts::catalog::CatalogKey;
use crate::automation::definition::DefinitionKey;
use crate::automation::notify::NotifyKey;
use crate::cost::budget::Scope;
use crate::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use crate::services::route::RoutingKey;
use crate::services::service_rows::ServiceKey;
use crate::workers::breaker::BreakerKey;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Key of a row. Rows are restored in this order, for example a job before its tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Key {
    Meta,
    /// The job's spec. Written once, because it is large.
    Spec(JobId),
    Job(JobId),
    Task(JobId, TaskNo),
    /// A block of an array's indices, by number.
    Block(JobId, TaskNo, u32),
    /// Artifacts of one index.
    Artifacts(JobId, TaskNo, u32),
    Worker(WorkerId),
    Live(Token),
    /// A request key, `user/id`.
    Request(String),
    /// An uploaded part of a submission.
    Part(String, u32),
    /// Absent until the first member joins a cluster of this version.
    Members,
    /// A device by UUID. Absent until the device has an event or an ended attempt.
    Device(String),
    /// Absent while there are no failures.
    Breaker(BreakerKey),
    /// Committed checkpoints of one index, oldest first. Absent while there are none.
    Checkpoints(IndexRef),
    /// Observations of a pool's workers. Absent until the first worker joins.
    Pool(String),
    /// Configuration of the pools. Absent while there are none.
    Fleet,
    /// Progress of a pool's scaling. Absent until the first change.
    Scale(String),
    /// Totals of the ledger. Absent until the first booking.
    Ledger,
    /// An account by its number.
    Account(u64),
    /// Absent while the worker has no open bookings.
    Meter(WorkerId),
    /// Time of a live attempt by class. Absent while nothing is counted.
    Tab(Token),
    /// Cost booked for a job that is in memory.
    Spent(JobId),
    Budget(Scope),
    /// Absent in the first version.
    Version,
    /// A worker that an operator removed, by its name and data directory.
    RemovedWorker(String),
    /// Absent until the first event of the cluster.
    Events,
    /// A finished job that has left memory.
    Archived(JobId),
    /// The CA, join tokens and revoked workers.
    Identity(IdentityKey),
    /// Absent until an admin creates the first one.
    User(String),
    /// A token of a user, by its visible part.
    UserToken(String),
    /// The namespace of a queue. Absent for those in the default one.
    Namespace(String),
    /// Both ends of the audit log. Absent until its first entry.
    Audit,
    /// The key of all secrets. Absent until the first one, or until the data key of the CA is replaced.
    SecretsKey,
    Secret(SecretId),
    /// What the token of a login allows, by its visible part.
    Login(String),
    /// Settings of a queue. Absent for those without any. The empty name stands for all queues.
    Queue(String),
    /// Past use of a queue. Absent until an attempt starts, and when nothing of it counts any more.
    PastUse(String),
    /// A reservation of an operator, by its name.
    Reservation(String),
    /// A collection of artifacts, a version or an alias.
    Catalog(CatalogKey),
    /// A row of the cache of results.
    Cache(CacheKey),
    /// Subscriptions, deliveries and approvals.
    Notify(NotifyKey),
    /// A job definition, one of its versions, or one of its runs.
    Definition(Box<DefinitionKey>),
    /// A service, one of its revisions, or one of its replicas.
    Service(Box<ServiceKey>),
    /// A route, a key of a client, or a row of their ledger.
    Routing(Box<RoutingKey>),
    /// The owner of an object, a removed user, or the settings of a namespace.
    #[serde(skip)]
    Sharing(Box<SharingKey>),
    /// A trial of a search. Absent until it is pruned or an attempt has ended.
    #[serde(skip)]
    Trial(JobId, TaskNo, u32),
    /// A job whose record waits for the store.
    #[serde(skip)]
    WaitingRecord(JobId),
    /// The tree of the fabric. Absent without one.
    #[serde(skip)]
    Fabric,
    /// The key that encrypts the rows of ended jobs in the store. Absent until the leader has made it.
    #[serde(skip)]
    RecordsKey,
}
