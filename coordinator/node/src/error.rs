//! Errors of API calls, with their codes and hints. `error_status` sends them over gRPC.

use crate::limits::Limited;
use crate::store::StoreError;
use muster_documents::NoMajority;
use muster_job_file::SpecErrors;
use muster_model::access::secret::SecretFault;
use muster_model::automation::definition::DefinitionFault;
use muster_model::compat::version::{ClusterVersion, LAST_RELEASE};
use muster_model::queues::queue::QueueFault;
use muster_model::queues::reservation::ReservationFault;
use muster_model::reply::Rejection;
use muster_model::services::route::RoutingFault;
use muster_model::services::service_rows::ServiceFault;
use muster_proto::convert::{BadBytes, BadTarget};
use muster_raft::{MembershipError, ProposeError, ReadError, Verdict};
use muster_security::TokenError;
use muster_security::access::Forbidden;
use muster_security::oidc::LoginError;
use tonic::{Code, Status};

/// Why a call is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("{0}")]
    Rejected(#[from] Rejection),
    #[error("{}", first(.0))]
    Spec(SpecErrors),
    #[error(transparent)]
    Target(#[from] BadTarget),
    #[error("no job {0}")]
    NoJob(u64),
    /// A finished job of which only the record is left.
    #[error("job {0} has ended and was removed (`coordinator.keep_jobs`), so it cannot change or run again")]
    Forgotten(u64),
    /// A removed job whose rows the store does not have.
    #[error(
        "job {0} has no record: it was pruned, removed before version 0.7.0, or lost by a restore before its end"
    )]
    NotRecorded(u64),
    #[error("job {job} has no task {task:?}")]
    NoTask { job: u64, task: String, known: Vec<String> },
    /// `valid` describes the existing indices, such as `its indices are 0 to 7`.
    #[error("task {task:?} of job {job} has no index {index}; {valid}")]
    NoIndex { job: u64, task: String, index: u32, valid: String },
    /// A task or an index is in a `state` in which the change has no effect. `why` is as in `has
    /// already succeeded; nothing to rerun`.
    #[error("{part} {why}")]
    NothingToChange { part: String, state: &'static str, why: String },
    /// A rerun of one task whose parents do not allow it to run.
    #[error("{task} cannot run: {why}")]
    WouldBeSkipped { task: String, why: String, hint: String },
    #[error("worker {worker} has not confirmed the signal, which may be lost (unconfirmed tasks: {missing})")]
    SignalUnconfirmed { worker: String, missing: usize, hint: String },
    #[error("no worker {0:?}")]
    NoWorker(String),
    /// `worker` is the name or number in the request.
    #[error("worker {worker} is still in service; only a lost or drained worker can be removed")]
    WorkerInUse { worker: String, is_draining: bool },
    /// A lost worker with attempts whose leases are not over.
    #[error("worker {worker} is lost, and {tasks} of its tasks may still run there")]
    WorkerUnreachable { worker: String, tasks: usize },
    /// The tasks of a lost worker have ended, but gangs with a rank there are still stopping
    /// elsewhere.
    #[error("the tasks of worker {0} have ended there, but their ranks on other workers are still stopping")]
    WorkerStops(String),
    /// Another machine is connected under the name of this worker. `machine` is its host name, with its
    /// address if known.
    #[error("the name {worker} is taken by machine {machine}, which answered {seconds} s ago")]
    NameTaken { worker: String, machine: String, seconds: u64 },
    /// The machine under the name of this worker is silent, but its tasks may still run.
    #[error("the name {worker} is taken by machine {machine}, and {tasks} of its tasks may still run there")]
    NameHasTasks { worker: String, machine: String, tasks: usize },
    #[error("no device {0:?}")]
    NoDevice(String),
    /// `known` describes the existing attempts.
    #[error("{what} has no attempt {attempt}: {known}")]
    NoAttempt { what: String, attempt: u32, known: String },
    #[error("{what} has no rank {rank}: {known}")]
    NoRank { what: String, rank: u32, known: String },
    /// `why` is as in `its outputs: model, log`.
    #[error("{task} has no output {name:?}: {why}")]
    NoOutput { task: String, name: String, why: String },
    #[error("output {name:?} has no file {path:?}; without `path`, the call returns the whole output")]
    NoOutputFile { name: String, path: String },
    /// `by` is as in `published/model is a folder`.
    #[error("the name is taken: {by}")]
    PublishedNameTaken { by: String },
    #[error("the job has a `workdir`, but its files were not sent")]
    WorkdirNotSent,
    #[error("{message}")]
    Impossible { message: String, hint: String },
    /// The token has ended while its call was open.
    #[error("{0}")]
    Token(TokenError),
    #[error("{0}")]
    Forbidden(Forbidden),
    #[error("queue {queue:?} belongs to namespace {namespace:?}, where {}", .denied.lacks())]
    ForeignQueue { denied: Box<Forbidden>, queue: String, namespace: String },
    /// The role allows the call, but not for this object or with these values.
    #[error("{message}")]
    Denied { message: String, hint: String },
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error("{0}")]
    BadRequest(String),
    /// A time that cannot be explained.
    #[error("{message}")]
    BadTime { message: String, hint: String },
    #[error("the job file is larger than {} MiB", .0 >> 20)]
    TooLarge(usize),
    #[error("the contents of blob {0} do not match its ID")]
    WrongBlob(String),
    #[error("the job's working directory is not in the object store")]
    NoWorkdir,
    /// A task needs a secret that it cannot get.
    #[error("{message}")]
    NoSecret { message: String, hint: String },
    /// `options`: name and namespace, as the command line needs them. `jobs` is as in `42, 43`.
    #[error("{users}")]
    SecretInUse { options: String, users: String },
    #[error("{0}")]
    DiskFull(String),
    #[error("no pool {name:?}; {}", listed(.known))]
    NoPool { name: String, known: Vec<String> },
    #[error("scaling targets are not available yet")]
    NoSignals,
    #[error("no leader answered within 5 s: {0}")]
    NoLeader(String),
    /// No leader can be elected before members return.
    #[error("{0}")]
    NoMajority(NoMajority),
    #[error("this member answers no reads: {}", doubt(*.0))]
    StateInDoubt(Verdict),
    /// A change that failed after a leader may have written it to its log.
    #[error("{0}")]
    Unconfirmed(Box<ApiError>),
    #[error("{0}")]
    Stopped(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Member(#[from] MembershipError),
    #[error("address {address} belongs to member {member}")]
    AddressTaken { address: String, member: u64 },
    /// A new member at a loopback address, in a cluster of other machines.
    #[error("the other members are on other machines, which cannot reach {0}")]
    LocalAddress(String),
    #[error("{0}")]
    UpgradeUnderWay(String),
    #[error("a member with program version {program} cannot join: the cluster has version {needed}")]
    MemberTooOld { program: String, needed: ClusterVersion },
    #[error(
        "{name} runs version {program}, but members of {own} need {LAST_RELEASE} or later",
        own = env!("CARGO_PKG_VERSION")
    )]
    ProgramTooOld { name: String, program: String },
    #[error("the cluster has {members} members; the maximum is {limit}")]
    GroupFull { members: usize, limit: usize },
    #[error("this cluster is not marked as staging, and a drill causes a real fault in it")]
    NotStaging,
    #[error("{0}")]
    Drill(String),
    #[error("member {member} does not restart: {reason}")]
    NotRestarted { member: u64, reason: String },
    #[error("cannot read the state for the backup: {0}")]
    Backup(std::io::Error),
    /// The leader's error, returned unchanged.
    #[error("{}", .0.message())]
    Peer(Box<Status>),
    #[error("cannot read a message: {0}")]
    Bytes(#[from] BadBytes),
    #[error("cannot read the history: {0}")]
    History(#[from] std::io::Error),
    #[error(transparent)]
    Limited(#[from] Limited),
}

fn first(errors: &SpecErrors) -> String {
    let text = errors.0.first().map(ToString::to_string).unwrap_or_default();
    match errors.0.len() {
        0 | 1 => text,
        n => format!("{text} (and {} more)", n - 1),
    }
}

fn listed(pools: &[String]) -> String {
    if pools.is_empty() {
        return "no pools exist".to_owned();
    }
    format!("existing pools: {}", pools.join(", "))
}

impl ApiError {
    /// The same error of a change that may still be made.
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        if matches!(self, Self::Unconfirmed(_)) { self } else { Self::Unconfirmed(Box::new(self)) }
    }

    /// The stable code for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Spec(errors) => errors.0.first().map_or("BAD_SPEC", |error| error.code.as_str()),
            Self::Target(_) => "BAD_TARGET",
            Self::NoJob(_) | Self::Forgotten(_) | Self::NotRecorded(_) => "JOB_NOT_FOUND",
            Self::NoTask { .. } => "TASK_NOT_FOUND",
            Self::NoIndex { .. } => "INDEX_NOT_FOUND",
            Self::NothingToChange { .. } | Self::WouldBeSkipped { .. } | Self::SignalUnconfirmed { .. } => {
                "WRONG_STATE"
            }
            Self::NoWorker(_) => "WORKER_NOT_FOUND",
            Self::WorkerInUse { .. } | Self::WorkerUnreachable { .. } | Self::WorkerStops(_) => {
                "WORKER_IN_USE"
            }
            Self::NameTaken { .. } | Self::NameHasTasks { .. } | Self::PublishedNameTaken { .. } => {
                "NAME_TAKEN"
            }
            Self::NoDevice(_) => "DEVICE_NOT_FOUND",
            Self::NoAttempt { .. } => "ATTEMPT_NOT_FOUND",
            Self::NoRank { .. } => "RANK_NOT_FOUND",
            Self::NoOutput { .. } | Self::NoOutputFile { .. } => "OUTPUT_NOT_FOUND",
            Self::WorkdirNotSent => "WORKDIR_MISSING",
            Self::NoPool { .. } => "POOL_NOT_FOUND",
            Self::NoSignals => NO_SIGNALS,
            Self::Impossible { .. } => "RESOURCE_IMPOSSIBLE",
            Self::Forbidden(_) | Self::ForeignQueue { .. } | Self::Denied { .. } => "FORBIDDEN",
            Self::Token(_) => "UNAUTHENTICATED",
            Self::Login(error) => error.code(),
            Self::BadRequest(_) | Self::BadTime { .. } | Self::Bytes(_) => "BAD_REQUEST",
            Self::TooLarge(_) => "TOO_LARGE",
            Self::WrongBlob(_) => "WRONG_BLOB",
            Self::NoWorkdir => "WORKDIR_MISSING",
            Self::NoSecret { .. } => "SECRET_NOT_FOUND",
            Self::SecretInUse { .. } => "SECRET_IN_USE",
            Self::DiskFull(_) => "DISK_FULL",
            Self::NoLeader(_) | Self::NoMajority(_) => "NO_LEADER",
            Self::StateInDoubt(_) => "STATE_IN_DOUBT",
            Self::Unconfirmed(error) => error.code(),
            Self::Stopped(_) => "UNAVAILABLE",
            Self::Store(_) => "STORE_FAILED",
            Self::History(_) | Self::Backup(_) => "INTERNAL",
            Self::Member(error) => member_code(error),
            Self::AddressTaken { .. } => "ADDRESS_TAKEN",
            Self::LocalAddress(_) => "BAD_ADDRESS",
            Self::GroupFull { .. } => "TOO_MANY_MEMBERS",
            Self::UpgradeUnderWay(_) => "CLUSTER_TOO_OLD",
            Self::MemberTooOld { .. } | Self::ProgramTooOld { .. } => "MEMBER_TOO_OLD",
            Self::NotStaging => "NOT_STAGING",
            Self::Drill(_) => "DRILL_REFUSED",
            Self::NotRestarted { .. } => "NOT_RESTARTED",
            Self::Peer(_) => "REFUSED",
            Self::Limited(Limited::SlowRequest) => "SLOW_REQUEST",
            Self::Limited(_) => "TOO_MANY_CALLS",
        }
    }

    /// The state of the job, task or index that does not allow a change. `None` for other errors.
    #[must_use]
    pub fn state(&self) -> Option<&str> {
        match self {
            Self::NothingToChange { state, .. } => Some(state),
            // A job that only stores its results is described in words.
            Self::Rejected(Rejection::WrongState { state, .. }) => {
                Some(if state.contains(' ') { "running" } else { state.as_str() })
            }
            _ => None,
        }
    }

    /// The next step for the caller.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        let text = match self {
            Self::Spec(errors) => return errors.0.first().and_then(|error| error.hint.clone()),
            Self::Impossible { hint, .. }
            | Self::BadTime { hint, .. }
            | Self::WouldBeSkipped { hint, .. }
            | Self::SignalUnconfirmed { hint, .. }
            | Self::NoSecret { hint, .. } => return Some(hint.clone()),
            Self::SecretInUse { options, .. } => {
                return Some(format!(
                    "wait until they no longer use it, or delete it anyway, so that their next attempts fail: muster \
                     secret delete {options} --force"
                ));
            }
            Self::Login(error) => return Some(error.hint()),
            Self::NoJob(_) | Self::Rejected(Rejection::NoJob(_)) => "`muster ps` lists the jobs",
            Self::Forgotten(job) => {
                return Some(format!(
                    "`muster show {job}` finds its results, which stay until `store.keep` or a prune"
                ));
            }
            Self::NotRecorded(job) => {
                return Some(format!(
                    "`muster logs {job}` prints its output while that is in the object store"
                ));
            }
            // A program with tables writes the number 42 as 42.0.
            Self::NoTask { job, task, .. } if task == "0" => {
                return Some(format!("for the whole job, write {job}"));
            }
            Self::NoTask { known, .. } if !known.is_empty() => {
                return Some(format!("its tasks: {}", known.join(", ")));
            }
            Self::NoTask { .. } => "`muster show` lists the tasks of a job",
            Self::NoWorker(_) | Self::Rejected(Rejection::NoWorker(_)) => {
                "`muster workers` lists the workers"
            }
            Self::NoDevice(_) | Self::Rejected(Rejection::NoDevice(_)) => "`muster gpus` lists the devices",
            Self::WorkerInUse { worker, is_draining: false } => {
                return Some(format!("muster worker drain {worker}"));
            }
            Self::WorkerInUse { worker, is_draining: true } => {
                return Some(format!("wait until its tasks end: muster worker show {worker}"));
            }
            Self::WorkerUnreachable { worker, .. } => {
                return Some(format!(
                    "wait until their leases are over, or confirm that the machine is off: muster worker \
                     remove {worker} --lost"
                ));
            }
            Self::WorkerStops(worker) => {
                return Some(format!("repeat in a few seconds: muster worker remove {worker} --lost"));
            }

            Self::NameTaken { worker, .. } => {
                return Some(format!(
                    "choose another name with --name, or remove the other worker: muster worker remove \
                     {worker}"
                ));
            }
            Self::NameHasTasks { worker, .. } => {
                return Some(format!(
                    "choose another name with --name, or, if that machine is off: muster worker remove \
                     {worker} --lost"
                ));
            }
            Self::Forbidden(denied) => return Some(denied.hint()),
            Self::Denied { hint, .. } => return Some(hint.clone()),
            Self::Rejected(Rejection::NoObject(_)) => "`muster owner list` lists the objects",
            Self::PublishedNameTaken { .. } | Self::Rejected(Rejection::PublishedElsewhere(_)) => {
                "choose another name with the field `to`"
            }
            Self::ForeignQueue { .. } => {
                "choose another queue: `muster queue list` lists those that you may see"
            }
            Self::NoPool { .. } => {
                "`muster pool list` lists the pools; `[[pool]]` in the coordinator's configuration adds one"
            }
            Self::NoSignals => "retry in a few seconds; keep the current size until then",
            Self::Rejected(Rejection::WorkerInUse { .. }) => {
                "drain it first, and wait until nothing runs on it: muster worker drain ID"
            }
            Self::Rejected(Rejection::BadJoinToken(_)) => {
                "`muster token list` shows the join tokens, and `muster token create` creates one"
            }
            Self::Rejected(Rejection::RequestIdReused { .. }) => {
                "use a new request ID for each different request"
            }
            Self::NoLeader(_) => {
                "a majority of the members must be running; `muster cluster status` lists them"
            }
            Self::NoMajority(_) => {
                "start the missing members, or restart them if they run but do not answer; until then, jobs \
                 cannot be submitted or changed, and running tasks are stopped when their leases expire"
            }
            Self::Unconfirmed(_) => {
                "the change may still be made when a majority of the members answers; repeat the request \
                 with the same request ID (REST: `Idempotency-Key`), so that it is made only once"
            }
            Self::DiskFull(_) => {
                "free space on the disk of that member's data directory, enlarge the disk, or add a member \
                with space; new jobs are then accepted again, and `cancel` and `drain` work meanwhile"
            }
            Self::NotStaging => {
                "confirm the drill with --yes, or set `cluster.staging = true` on all members of a test \
                cluster"
            }
            Self::WorkdirNotSent => {
                "submit the job with `muster submit`, which sends them, or first upload them with \
                `PUT /v1/workdirs`"
            }
            Self::NoWorkdir => "submit the job again; missing files are sent again",
            // The store works if only one object is lost.
            Self::Store(error) if !error.is_lost() => {
                "`muster cluster check` shows whether the members can use the store"
            }
            Self::Stopped(_) => "try another member",
            Self::Limited(Limited::SlowRequest) => "check the network, then repeat the request",
            Self::Limited(_) => {
                "repeat the call later, and send fewer at the same time; the operator can raise the limit in \
                 `[limits]` of the members"
            }
            Self::Member(error) => return error.hint().map(str::to_owned),
            Self::AddressTaken { member, .. } => {
                return Some(format!(
                    "to replace that member because its data directory is lost, add --replace {member}"
                ));
            }
            Self::LocalAddress(_) => {
                "start the new member with --listen HOST:PORT, an address of its machine that the others can reach"
            }
            Self::GroupFull { .. } => "remove a member first: muster cluster remove ID",
            Self::NotRestarted { .. } => {
                "correct the cause, then repeat the command; a member that rejects it continues to run"
            }
            Self::UpgradeUnderWay(_) => "upgrade the running members and workers first, then try again",
            Self::StateInDoubt(_) => "ask another member; `muster cluster status` shows the state of each",
            Self::ProgramTooOld { .. } => {
                "install the same version of `muster` there as on the members, and start it again"
            }
            Self::MemberTooOld { .. } => {
                "install the same version of `muster` as on the other members; `muster --version` shows it"
            }
            Self::Rejected(Rejection::OldIncarnation { .. }) => {
                "a later boot of this machine has registered, or a machine with a copy of the worker's data \
                 directory; start this one with an empty data directory and a new join token"
            }
            Self::Rejected(Rejection::TooManyAdmissions { .. }) => {
                "`muster cluster status` shows them as learners; remove those that will never join: muster \
                cluster remove ID"
            }
            Self::Rejected(Rejection::ReplacedAlready { .. }) => {
                "wait until the new member votes, or remove it: muster cluster remove ID"
            }
            Self::Rejected(Rejection::LastAdmin { .. }) => {
                "first create a token of another admin: muster token create --user NAME --role admin --ttl none"
            }
            Self::Rejected(Rejection::TooManyTokens { .. }) => {
                "revoke tokens that are not used: `muster token list` shows when each was used last"
            }
            Self::Rejected(Rejection::NoUser(_)) => "`muster user list` lists the users",
            Self::Rejected(Rejection::Unchangeable { hint, .. } | Rejection::NoRule { hint, .. }) => {
                return Some(hint.clone());
            }
            Self::Rejected(Rejection::Artifact(fault)) => return Some(fault.hint.clone()),
            Self::Rejected(Rejection::Definition(fault)) => return fault.hint(),
            Self::Rejected(Rejection::Service(fault)) => return Some(fault.hint()),
            Self::Rejected(Rejection::Queue(fault)) => return fault.hint(),
            Self::Rejected(Rejection::Reservation(fault)) => return Some(fault.hint()),
            Self::Rejected(Rejection::Routing(fault)) => fault.hint(),
            Self::Rejected(Rejection::Secret(SecretFault::Outdated)) => "repeat the command",
            Self::Rejected(Rejection::Secret(_)) => "`muster secret list` lists the secrets",
            Self::Rejected(Rejection::NoUserToken(_)) => "`muster token list` lists the tokens",
            Self::Rejected(Rejection::BudgetExceeded { .. }) => {
                "`muster budget show` shows how much is spent; request less, or raise the budget: muster \
                budget set"
            }
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// Whether the same call may succeed a moment later or on another member.
    #[must_use]
    pub fn passes(&self) -> bool {
        matches!(self.grpc(), Code::Unavailable | Code::Unknown | Code::Cancelled)
    }

    pub fn grpc(&self) -> Code {
        match self {
            Self::Rejected(Rejection::Artifact(fault)) if fault.is_unknown() => Code::NotFound,
            Self::Rejected(Rejection::Artifact(fault)) if fault.is_invalid() => Code::InvalidArgument,
            Self::Rejected(Rejection::Routing(RoutingFault::Invalid { .. })) => Code::InvalidArgument,
            Self::Rejected(
                Rejection::NoJob(_)
                | Rejection::NoTask { .. }
                | Rejection::NoIndex { .. }
                | Rejection::NoWorker(_)
                | Rejection::NoDevice(_)
                | Rejection::NoUser(_)
                | Rejection::NoRule { .. }
                | Rejection::NoObject(_)
                | Rejection::Routing(RoutingFault::NoRoute(_) | RoutingFault::NoKey(_))
                | Rejection::NoUserToken(_)
                | Rejection::Definition(DefinitionFault::Unknown(_))
                | Rejection::Service(ServiceFault::Unknown(_))
                | Rejection::Secret(SecretFault::Unknown(_))
                | Rejection::Reservation(ReservationFault::Unknown(_))
                | Rejection::Queue(QueueFault::Unknown(_) | QueueFault::NotCreated(_)),
            )
            | Self::NoJob(_)
            | Self::Forgotten(_)
            | Self::NotRecorded(_)
            | Self::NoTask { .. }
            | Self::NoIndex { .. }
            | Self::NoAttempt { .. }
            | Self::NoRank { .. }
            | Self::NoOutput { .. }
            | Self::NoOutputFile { .. }
            | Self::NoWorker(_)
            | Self::NoDevice(_)
            | Self::NoPool { .. }
            | Self::Member(MembershipError::NotAMember { .. }) => Code::NotFound,
            Self::Rejected(Rejection::RequestIdReused { .. })
            | Self::NameTaken { .. }
            | Self::NameHasTasks { .. }
            | Self::PublishedNameTaken { .. }
            | Self::Rejected(Rejection::PublishedElsewhere(_)) => Code::AlreadyExists,
            Self::Rejected(_)
            | Self::NothingToChange { .. }
            | Self::WouldBeSkipped { .. }
            | Self::SignalUnconfirmed { .. }
            | Self::NoWorkdir
            | Self::NoSecret { .. }
            | Self::SecretInUse { .. }
            | Self::WorkerInUse { .. }
            | Self::WorkerUnreachable { .. }
            | Self::WorkerStops(_) => Code::FailedPrecondition,
            Self::Spec(_)
            | Self::Target(_)
            | Self::Impossible { .. }
            | Self::WorkdirNotSent
            | Self::BadRequest(_)
            | Self::BadTime { .. }
            | Self::Bytes(_)
            | Self::TooLarge(_)
            | Self::WrongBlob(_) => Code::InvalidArgument,
            Self::NoLeader(_)
            | Self::NoMajority(_)
            | Self::StateInDoubt(_)
            | Self::NoSignals
            | Self::Stopped(_)
            | Self::Member(MembershipError::NotLeader { .. } | MembershipError::Fatal { .. }) => {
                Code::Unavailable
            }
            Self::Member(_)
            | Self::AddressTaken { .. }
            | Self::LocalAddress(_)
            | Self::GroupFull { .. }
            | Self::UpgradeUnderWay(_)
            | Self::MemberTooOld { .. }
            | Self::ProgramTooOld { .. }
            | Self::NotStaging
            | Self::NotRestarted { .. }
            | Self::Drill(_) => Code::FailedPrecondition,
            Self::Forbidden(_) | Self::ForeignQueue { .. } | Self::Denied { .. } => Code::PermissionDenied,
            // Other members have the same provider, so a client need not ask them.
            Self::Login(error) if error.is_outage() => Code::FailedPrecondition,
            Self::Login(_) | Self::Token(_) => Code::Unauthenticated,
            Self::Unconfirmed(error) => error.grpc(),
            Self::Peer(status) => status.code(),
            Self::Store(_) | Self::History(_) | Self::Backup(_) => Code::Internal,
            Self::Limited(Limited::SlowRequest) => Code::Unavailable,
            Self::DiskFull(_) | Self::Limited(_) => Code::ResourceExhausted,
        }
    }
}

fn doubt(verdict: Verdict) -> &'static str {
    if verdict == Verdict::Migrated {
        "its data was migrated, and it waits for a comparison with a majority"
    } else {
        "its state differs from that of the majority, and is being repaired"
    }
}

fn member_code(error: &MembershipError) -> &'static str {
    match error {
        MembershipError::NotLeader { .. } => "NO_LEADER",
        MembershipError::Bootstrapped => "BOOTSTRAPPED",
        MembershipError::NotAMember { .. } => "MEMBER_NOT_FOUND",
        MembershipError::LastVoter { .. } => "LAST_MEMBER",
        MembershipError::LosesMajority { .. } => "WOULD_LOSE_MAJORITY",
        MembershipError::NoSpare { .. } => "NO_SPARE_MEMBER",
        MembershipError::Leads { .. } => "MEMBER_LEADS",
        MembershipError::NoVote { .. } => "MEMBER_IS_LEARNER",
        MembershipError::Silent { .. } => "MEMBER_SILENT",
        MembershipError::NoSuccessor => "NOBODY_ELSE",
        MembershipError::Behind { .. } => "MEMBER_BEHIND",
        MembershipError::NotTaken { .. } => "NOT_TAKEN",
        MembershipError::Refused { .. } => "REFUSED",
        MembershipError::Fatal { .. } => "UNAVAILABLE",
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Fatal { reason } => Self::Stopped(reason),
            ReadError::InDoubt(verdict) => Self::StateInDoubt(verdict),
            error => Self::NoLeader(error.to_string()),
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::TooLarge { .. } => Self::BadRequest(error.to_string()),
            ProposeError::Fatal { reason } => Self::Stopped(reason),
            error => Self::NoLeader(error.to_string()),
        }
    }
}

/// The stable code of [`ApiError::NoSignals`]. It shows a member that the leader itself has
/// replied.
pub const NO_SIGNALS: &str = "NO_SIGNALS";

#[cfg(test)]
#[path = "error_test.rs"]
mod tests;
