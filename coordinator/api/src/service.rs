//! The use cases on core types: operations of users on jobs and workers. `grpc` converts wire
//! types, and `views` creates documents.

use crate::access::rights;
use crate::access::secrets::Secrets;
use crate::access::visible::check_job;
use crate::cluster::drill::Drills;
use crate::guard::Guard;
use crate::jobs::archived::missing;
use crate::jobs::estimates::Forecasts;
use crate::jobs::unmet::{Rerun, find_to_change};
use crate::workers::heartbeats::LastHeard;
use crate::workers::telemetry::ListCache;
use muster_model::command::{Command, Request, Target};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::array_spec::{ArraySpec, IndexRange, Indices};
use muster_model::jobs::job::IndexState;
use muster_model::reply::{Rejection, Reply, nothing_to};
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use muster_model::workers::worker::{Worker, WorkerState};
use muster_node::audit::Heads;
use muster_node::error::ApiError;
use muster_node::forward::{Forward, InTerm};
use muster_node::history::HistoryReader;
use muster_node::leader::signals::Signals;
use muster_node::leader::telemetry::Telemetries;
use muster_node::leader::thread::LeaderHandle;
use muster_node::membership::certificate_ends::CertificateEnds;
use muster_node::membership::shared_secret::SecretKeeper;
use muster_node::restart::Restarts;
use muster_node::sessions::registry::Sessions;
use muster_node::store::Store;
use muster_node::watch::Hub;
use muster_proto::convert::TargetName;
use muster_security::Gate;
use muster_security::oidc::Providers;
use muster_state::{Job, State};
use muster_telemetry::metrics::{Counters, Requests};
use std::sync::Arc;

/// The dependencies of the use cases. Cloning it is cheap.
#[derive(Clone)]
pub struct Service(Arc<Parts>);

impl Service {
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        Self(Arc::new(parts))
    }
}

impl std::ops::Deref for Service {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// The parts of a member that the use cases call.
pub struct Parts {
    pub forward: Forward,
    pub store: Store,
    pub hub: Arc<Hub>,
    pub history: HistoryReader,
    pub recent_jobs: Arc<crate::jobs::archived::RecentJobs>,
    pub sessions: Sessions,
    pub cluster_id: Arc<str>,
    pub gate: Gate,
    pub guard: Guard,
    pub secrets: Secrets,
    pub notify: Arc<muster_node::notify::NotifyConfig>,
    pub telemetries: Telemetries,
    pub gpu_history: crate::workers::gpu_history::GpuHistory,
    pub last_heard: LastHeard,
    pub lists: Arc<ListCache>,
    pub main_metric_cache: Arc<crate::jobs::usage::main_metric::MainMetricCache>,
    pub checked_definitions: crate::automation::definitions::CheckedDefinitions,
    pub leader: LeaderHandle,
    pub drills: Drills,
    pub forecasts: Forecasts,
    pub restarts: Restarts,
    pub signals: Signals,
    pub counters: Counters,
    /// The answered calls, for `/metrics`.
    pub requests: Requests,
    pub certificate_ends: CertificateEnds,
    /// Signed entries of the audit log.
    pub audit_heads: Heads,
    /// Replaces the secret of the cluster.
    pub shared_secret: SecretKeeper,
    /// Origins of pages that may call the REST API from a browser.
    pub cors_origins: Arc<[String]>,
    /// `queues.create` of the configuration.
    pub creates_queues: Option<bool>,
    pub settings: crate::cluster::settings::SharedSettings,
    /// The identity providers with which users log in.
    pub providers: Providers,
}

/// The mutations of jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Cancel,
    Hold,
    Release,
    Rerun,
}

impl Verb {
    /// The verb with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Cancel, Self::Hold, Self::Release, Self::Rerun].into_iter().find(|verb| verb.as_str() == name)
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Rerun => "rerun",
        }
    }
}

/// A verb with its options.
#[derive(Debug, Clone, Copy)]
pub struct Change {
    pub verb: Verb,
    /// Whether a rerun may read inputs whose names have newer versions.
    pub old_inputs: bool,
    /// Whether a cancel gives up what its attempts have not stored yet.
    pub discard_results: bool,
}

impl Change {
    pub(crate) fn command(self, request: Request, target: Target) -> Command {
        match self.verb {
            Verb::Cancel if self.discard_results => Command::CancelAndDiscard { request, target },
            Verb::Cancel => Command::Cancel { request, target },
            Verb::Hold => Command::Hold { request, target },
            Verb::Release => Command::Release { request, target },
            Verb::Rerun => Command::Rerun { request, target },
        }
    }
}

impl From<Verb> for Change {
    fn from(verb: Verb) -> Self {
        Self { verb, old_inputs: false, discard_results: false }
    }
}

/// Maximum time until a preemption in a notice from an API call, in ms: a week.
const NOTICE_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// Maximum length of the detail in such a notice, in characters.
const NOTICE_DETAIL_MAX: usize = 512;
/// Maximum number of tasks that the error for an unknown one lists.
const TASKS_LISTED: usize = 20;
/// Maximum length of a request ID in bytes.
const REQUEST_ID_MAX: usize = 128;

/// Creates a request. Generates an ID if the caller gave none.
///
/// # Errors
/// The ID is too long.
pub fn request(id: String, user: String) -> Result<Request, ApiError> {
    if id.len() > REQUEST_ID_MAX {
        return Err(ApiError::BadRequest(format!(
            "the request ID has {} bytes; the maximum is {REQUEST_ID_MAX}",
            id.len()
        )));
    }
    let id = if id.is_empty() { format!("auto-{:032x}", rand::random::<u128>()) } else { id };
    Ok(Request { id, user })
}

impl Service {
    /// Finds the job, task or index with the name `text`. First waits until this member knows
    /// everything that was acknowledged.
    ///
    /// # Errors
    /// The name is invalid or does not exist, or there is no leader.
    pub async fn target(&self, text: &str) -> Result<Target, ApiError> {
        Ok(self.find(text).await?.target)
    }

    /// Changes a job, a task or an index. Returns the number of changed indices.
    ///
    /// # Errors
    /// Those of [`ApiError`].
    pub async fn mutate(
        &self,
        change: impl Into<Change>,
        request: Request,
        target: &str,
    ) -> Result<u64, ApiError> {
        let change: Change = change.into();
        Box::pin(self.check_options(change)).await?;
        let verb = change.verb;
        let mut is_open = false;
        // The log confirms a change. An error of the search, or the store, needs a confirmed read.
        if verb != Verb::Rerun
            && let Some(term) = self.forward.led_term()
            && let Ok(found) = self.find_target(change, &request, target)
        {
            match self.forward.one_in(term, change.command(request.clone(), found.clone())).await? {
                InTerm::Replied(Reply::Rejected(rejection)) => {
                    return Err(self.forward.read(|state| explained(state, verb, &found, rejection)));
                }
                InTerm::Replied(reply) => return Ok(changed(&reply)),
                InTerm::Over { may_be_logged } => is_open = may_be_logged,
            }
        }
        Box::pin(self.mutate_after_read(change, request, target)).await.map_err(|error| {
            let is_final = matches!(error, ApiError::Rejected(_) | ApiError::NothingToChange { .. });
            if is_open && !is_final { error.unconfirmed() } else { error }
        })
    }

    fn find_target(&self, change: Change, request: &Request, target: &str) -> Result<Target, ApiError> {
        self.forward.read(|state| find_to_change(state, change, request, target, &mut Rerun::default()))
    }

    /// [`Service::mutate`] on any member.
    async fn mutate_after_read(
        &self,
        change: Change,
        request: Request,
        target: &str,
    ) -> Result<u64, ApiError> {
        let verb = change.verb;
        self.forward.catch_up().await?;
        let target = match self.find_target(change, &request, target) {
            Ok(target) => target,
            Err(error) => return Err(self.or_removed(error).await),
        };
        if verb == Verb::Rerun {
            self.check_rerun(&target, &request).await?;
        }
        if verb == Verb::Rerun && self.lacks_workdir(target.job).await {
            return Err(ApiError::NoWorkdir);
        }
        match self.forward.one(change.command(request, target.clone())).await {
            Ok(reply) => Ok(changed(&reply)),
            Err(ApiError::Rejected(rejection)) => {
                Err(self.forward.read(|state| explained(state, verb, &target, rejection)))
            }
            Err(error) => Err(error),
        }
    }

    /// Finds a worker by its number or name.
    ///
    /// # Errors
    /// The worker does not exist, or there is no leader.
    pub async fn worker(&self, text: &str) -> Result<WorkerId, ApiError> {
        self.forward.catch_up().await?;
        self.forward
            .read(|state| {
                let by_name = state.worker_named(text).map(|worker| worker.id);
                by_name.or_else(|| text.parse().ok().map(WorkerId).filter(|id| state.worker(*id).is_some()))
            })
            .ok_or_else(|| ApiError::NoWorker(text.to_owned()))
    }

    /// Reports a notice for a worker's machine: it will be preempted (`preemption`), it may be
    /// preempted (`advice`), or an earlier notice is no longer valid (`withdrawn`). Returns the
    /// number of attempts that were asked to stop.
    ///
    /// # Errors
    /// Those of [`ApiError`].
    pub async fn notice(
        &self,
        request: Request,
        worker: &str,
        kind: &str,
        in_ms: Option<u64>,
        (detail, drill): (String, bool),
    ) -> Result<u64, ApiError> {
        let kind = NoticeKind::named(kind).ok_or_else(|| {
            ApiError::BadRequest(format!(
                "{kind:?} is not a kind of notice; use preemption, advice or withdrawn"
            ))
        })?;
        if kind == NoticeKind::Withdrawn && in_ms.is_some() {
            return Err(ApiError::BadRequest("a withdrawn notice cannot have a time".to_owned()));
        }
        if let Some(ms) = in_ms.filter(|ms| *ms > NOTICE_MS_MAX) {
            let message =
                format!("the notice is {} s ahead; the maximum is {} s", ms / 1_000, NOTICE_MS_MAX / 1_000);
            return Err(ApiError::BadRequest(message));
        }
        let length = detail.chars().count();
        if length > NOTICE_DETAIL_MAX {
            let message = format!("the detail has {length} characters; the maximum is {NOTICE_DETAIL_MAX}");
            return Err(ApiError::BadRequest(message));
        }
        let worker = self.worker(worker).await?;
        let notice = Notice { source: NoticeSource::Operator, kind, in_ms, detail, drill };
        let request = Some(request);
        let command = Command::Notice { request, worker, incarnation: None, notice };
        Ok(changed(&self.forward.one(command).await?))
    }

    /// Removes a worker that is lost, or drained and idle. If its agent still runs or returns, it is
    /// told and ends. `is_off`: an operator confirms that the machine is off, so attempts on a lost
    /// worker end before their leases.
    ///
    /// With `is_off`, a worker that has registered again without its earlier attempts stays, and these
    /// end. Returns their number, or 0 if the worker was removed.
    ///
    /// # Errors
    /// Those of [`ApiError`], among them a worker that is in use.
    pub async fn remove_worker(&self, request: Request, name: &str, is_off: bool) -> Result<u64, ApiError> {
        let worker = match self.worker(name).await {
            // The first attempt succeeded, but its reply was lost. The worker's name no longer
            // exists.
            Err(ApiError::NoWorker(_))
                if self.forward.read(|state| state.answer_to(&request) == Some(&Reply::Done)) =>
            {
                return Ok(0);
            }
            found => found?,
        };

        let (is_lost, ends_attempts) = self.forward.read(|state| {
            let is_lost = |worker: &Worker| worker.state == WorkerState::Lost;
            let is_lost = state.worker(worker).is_some_and(is_lost);
            // A repeated request that has ended them must be the same command.
            let has_any =
                state.unreachable_on(worker).next().is_some() || state.answer_to(&request).is_some();
            (is_lost, is_off && (is_lost || has_any))
        });
        let command = if ends_attempts {
            Command::ForgetLost { request, worker }
        } else {
            Command::Forget { request: Some(request), worker, incarnation: None }
        };
        let removed = self.forward.one(command).await.map_err(|error| match error {
            ApiError::Rejected(Rejection::WorkerInUse { state, live, .. })
                if state == WorkerState::Lost.as_str() =>
            {
                ApiError::WorkerUnreachable { worker: name.to_owned(), tasks: live }
            }
            ApiError::Rejected(Rejection::WorkerInUse { state, .. }) => {
                let is_draining = state == WorkerState::Draining.as_str();
                ApiError::WorkerInUse { worker: name.to_owned(), is_draining }
            }
            error => error,
        })?;
        match removed {
            Reply::Changed { .. } if is_lost => Err(ApiError::WorkerStops(name.to_owned())),
            reply => Ok(changed(&reply)),
        }
    }

    /// Ends the drain of a worker and closes its circuit breaker, so that it receives placements again.
    /// Returns 0 if there was neither.
    ///
    /// # Errors
    /// Those of [`ApiError`].
    pub async fn undrain(&self, request: Request, worker: &str) -> Result<u64, ApiError> {
        let worker = self.worker(worker).await?;
        Ok(changed(&self.forward.one(Command::Undrain { request, worker }).await?))
    }
}

/// Finds the job, task or index with this name, which the caller may change.
///
/// # Errors
/// The name does not exist, or belongs to another namespace.
pub(crate) fn find(state: &State, name: TargetName) -> Result<Target, ApiError> {
    let id = JobId(name.job);
    let job = state.job(id).ok_or_else(|| missing(state, id))?;
    check_job(state, id, &job.spec.queue)?;
    rights::check_job(state, id, &job.spec.queue)?;
    find_in(job, name)
}

/// Finds the job itself, or its task or index with this name.
///
/// # Errors
/// The name does not exist.
pub(crate) fn find_in(job: &Job, name: TargetName) -> Result<Target, ApiError> {
    let job_id = job.id;
    let Some(task) = name.task else { return Ok(Target { job: job_id, task: None, index: None }) };
    let Some(no) = job.spec.find(&task) else {
        let known = job.spec.tasks.iter().take(TASKS_LISTED).map(|task| task.name.to_string()).collect();
        return Err(ApiError::NoTask { job: name.job, task, known });
    };
    let array = job.spec.task(no).and_then(|task| task.array());
    let index = match (name.index, array) {
        (None, _) => None,
        (Some(0), None) => Some(0),
        (Some(index), array) => match array.and_then(|array| array.position(index)) {
            Some(position) => Some(position),
            None => {
                let valid = array.map_or_else(|| "it is not an array".to_owned(), valid_indices);
                return Err(ApiError::NoIndex { job: name.job, task, index, valid });
            }
        },
    };
    Ok(Target { job: job_id, task: Some(no), index })
}

/// Describes the indices of an array, as in `its indices are 0 to 7, and 10 to 20 in steps of 2`.
fn valid_indices(array: &ArraySpec) -> String {
    /// Number of listed ranges.
    const LISTED: usize = 5;
    let Indices::Ranges(ranges) = &array.indices else {
        return format!("its indices are 0 to {}", array.count.saturating_sub(1));
    };
    let text = |range: &IndexRange| {
        let last = range.first + range.count.saturating_sub(1) * range.step;
        match (range.count, range.step) {
            (0 | 1, _) => range.first.to_string(),
            (_, 1) => format!("{} to {last}", range.first),
            (_, step) => format!("{} to {last} in steps of {step}", range.first),
        }
    };
    let mut parts: Vec<String> = ranges.iter().take(LISTED).map(text).collect();
    if ranges.len() > LISTED {
        parts.push(format!("{} more ranges", ranges.len() - LISTED));
    }
    format!("its indices are {}", parts.join(", "))
}

/// The error for a rejected change. If a task or an index cannot be changed, the error has its state
/// and not that of the job.
pub(crate) fn explained(state: &State, verb: Verb, target: &Target, rejection: Rejection) -> ApiError {
    let part = || {
        let (no, job) = (target.task?, state.job(target.job)?);
        let task = &job.spec.task(no)?.name;
        let Some(position) = target.index else {
            return Some((format!("task \"{task}\" of job {}", job.id), job.task_state(no)));
        };
        let index = job.spec.task(no)?.array().and_then(|array| array.index(position));
        let part = match index {
            Some(index) => format!("index {index} of task \"{task}\" of job {}", job.id),
            None => format!("task \"{task}\" of job {}", job.id),
        };
        Some((part, word_for(job.task(no).indices.state(position)?)))
    };
    match part().filter(|_| matches!(rejection, Rejection::WrongState { .. })) {
        Some((part, state)) => {
            ApiError::NothingToChange { part, state, why: nothing_to(state, verb.as_str()) }
        }
        None => rejection.into(),
    }
}

/// The state of an index, as users read it.
pub(crate) fn word_for(state: IndexState) -> &'static str {
    match state {
        IndexState::Pending => "pending",
        IndexState::Live => "running",
        IndexState::Held => "held",
        IndexState::Succeeded => "succeeded",
        IndexState::Failed => "failed",
        IndexState::Skipped => "skipped",
        IndexState::Pruned => "pruned",
        IndexState::Cancelled => "cancelled",
    }
}

pub(crate) fn changed(reply: &Reply) -> u64 {
    match reply {
        Reply::Changed { indices } => *indices,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_indices_describe_ranges_and_steps() {
        let array = |ranges: &[(u32, u32, u32)]| {
            let range = |(first, count, step): &(u32, u32, u32)| IndexRange {
                first: *first,
                count: *count,
                step: *step,
            };
            let indices = Indices::Ranges(ranges.iter().map(range).collect());
            ArraySpec { count: ranges.iter().map(|range| range.1).sum(), indices, max_running: None }
        };
        assert_eq!(valid_indices(&array(&[(0, 8, 1)])), "its indices are 0 to 7");
        assert_eq!(
            valid_indices(&array(&[(3, 1, 1), (10, 6, 2)])),
            "its indices are 3, 10 to 20 in steps of 2"
        );
    }
}
