//! Submission of jobs. The job file is parsed and validated with the same code as on the command
//! line. Jobs that no worker could ever run are rejected. The job is then written to the log, in
//! parts if it is large.

use super::placing::impossible;
use super::turn::Turn;
use crate::access::rights;
use crate::access::visible::{check_queue, sees_queue};
use crate::service::Service;
use muster_failpoint::{Point, pass};
use muster_job_file::parse;
use muster_job_file::slurm::tools::with_unread_time;
use muster_job_file::{Checked, Format};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::shipped_code::GitCommit;
use muster_model::automation::definition::{DefinitionFault, DefinitionId, FiringStep};
use muster_model::automation::run_facts::RunFacts;
use muster_model::command::{Command, Request};
use muster_model::compat::new_settings::has_new_setting;
use muster_model::compat::version::BASELINE;
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::job_spec::DEFAULT_PRIORITY;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::jobs::warning::{MissingWorker, SpecWarning};
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::resources::Resources;
use muster_model::workers::worker::WorkerSpec;
use muster_node::compat::versions::check_new_setting;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::proposer::BATCH_BYTES_MAX;
use muster_node::store::patience::{deadline, patiently};
use muster_scheduler::{cost_forecast, missing_workers};
use muster_scheduler::{could_ever_fit, fits_empty, nearest, request_warnings, resolve_batch};
use muster_security::access::call;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;

/// Maximum number of new machines of a pool that the hint for an impossible request takes into account.
const MACHINES_MAX: u32 = 8;
/// Maximum size of the `ignore` patterns that a job keeps. Each of its documents has them.
const IGNORE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of warnings that a job keeps, and the length of each.
const KEPT_WARNINGS_MAX: usize = 20;
const KEPT_WARNING_CHARS: usize = 400;
/// Size of the parts of a large job, in bytes.
const PART_BYTES: usize = 3 << 20;

/// A job that a user submits.
#[derive(Debug, Clone, Default)]
pub struct Submission {
    pub request: Option<Request>,
    /// Values of parameters, as text.
    pub params: BTreeMap<String, String>,
    pub workdir: Option<BlobId>,
    /// The job file, in the public schema.
    pub job: Vec<u8>,
    /// The format of the job file.
    pub format: Format,
    pub hold: bool,
    /// Whether tasks with `cache: true` run in any case.
    pub no_cache: bool,
    /// The service whose replicas a job of `muster score` starts.
    pub replicas_of: Option<String>,
    /// The commit of the shipped folder.
    pub commit: Option<GitCommit>,
    /// The task whose settings the job gets, for `muster run --like`.
    pub like: Option<String>,
    /// If no person reads the warnings: those that the client has found.
    pub unread_warnings: Option<Vec<String>>,
}

/// What a job of a definition has in addition to its file.
pub(crate) struct OfDefinition {
    pub facts: RunFacts,
    /// Whether the time of `facts` is that of the submission.
    pub is_now: bool,
    pub namespace: String,
    /// The waiting run that gets the job. `None` if a user submits it.
    pub firing: Option<(DefinitionId, u64)>,
}

/// The result of a submission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submitted {
    pub job: JobId,
    pub tasks: u32,
    pub indices: u64,
    pub name: String,
    /// Requests that this cluster cannot satisfy now.
    pub warnings: Vec<SpecWarning>,
    /// The workers that the job waits for, by the field of their warning.
    pub missing_workers: BTreeMap<String, MissingWorker>,
    /// Fields of the job file that have no effect. The command line finds them itself.
    pub file_warnings: Vec<SpecWarning>,
}

/// The warnings of the client and of the server that a job keeps.
fn kept_warnings(
    state: &State,
    request: &Request,
    of_client: Vec<String>,
    own: &[SpecWarning],
) -> Vec<String> {
    // A repeated request is the same job, also if the cluster has changed.
    if let Some(Reply::Submitted { job, .. }) = state.answer_to(request)
        && let Some(earlier) = state.job(*job)
    {
        return earlier.spec.unread_warnings.clone();
    }
    let all = own.iter().map(|warning| warning.message.clone()).chain(of_client);
    all.take(KEPT_WARNINGS_MAX).map(|text| text.chars().take(KEPT_WARNING_CHARS).collect()).collect()
}

/// Moves the default priority into the range of the queue.
fn fit_priority(state: &State, job: &mut JobSpec) {
    let range = state.queue_settings().specs().inherited(&job.queue, |spec| spec.priorities);
    if let Some(range) = range {
        job.fit_priority(range, state.rules());
    }
}

impl Service {
    /// Creates a job. The same request ID always returns the same job.
    ///
    /// # Errors
    /// Those of [`ApiError`]. No job was created.
    pub async fn submit(&self, submission: Submission) -> Result<Submitted, ApiError> {
        self.submit_of(submission, None).await
    }

    /// As [`Service::submit`], also for the job of a definition.
    pub(crate) async fn submit_of(
        &self,
        submission: Submission,
        of: Option<OfDefinition>,
    ) -> Result<Submitted, ApiError> {
        let Submission {
            request,
            params,
            workdir,
            job,
            format,
            hold,
            no_cache,
            replicas_of,
            commit,
            like,
            unread_warnings,
        } = submission;
        let request = request.ok_or_else(|| {
            ApiError::BadRequest("the first message of a submission must contain the request".to_owned())
        })?;
        // 1. Resolve the job file.
        let run = of.as_ref().map_or_else(|| self.run_facts(&request), |of| of.facts.clone());
        let now = of.as_ref().is_none_or(|of| of.is_now).then(|| run.clone());
        let (job, turn) = Turn::of_file(job, format, params.values().map(String::len).sum()).await?;
        let like = like.map(|name| (name, job.clone()));
        let check = self.checker(&request, job, format, params, workdir, (run, of.is_some()), like.is_some());
        let (Checked { mut spec, warnings: file_warnings }, of_batch) =
            self.resolve_job(turn.during(check), &request).await?;
        if let Some(of) = &of {
            self.forward.read(|state| state.check_stored_queue(&spec.queue, &of.namespace))?;
        }
        spec.commons.iter_mut().for_each(|task| task.reuse.set_refresh(no_cache));
        let mut borrowed = None;
        if let Some((name, text)) = like {
            // The resolved job does not show which of its settings are defaults.
            let file = on_thread(move || parse(&text, format, "job")).await?.map_err(ApiError::Spec)?;
            borrowed = Some(Box::pin(self.borrow_settings(&name, &file, &mut spec)).await?);
        }
        // 2. Admit it, and add what it reads.
        let unsent = self.admit_job(&mut spec).await?;
        self.check_workdir(&spec).await?;
        if let Some(id) = workdir.filter(|_| of.is_none())
            && !self.may_name(id).await?
        {
            return Err(ApiError::NoWorkdir);
        }
        self.pin_artifacts(&request, &mut spec).await?;
        Box::pin(self.pin_start(&request, &mut spec)).await?;
        match borrowed {
            Some(inputs) => Box::pin(self.borrow_inputs(inputs, &mut spec)).await?,
            None => Box::pin(self.record_code(&request, &mut spec, commit)).await?,
        }
        self.resolve_code(&mut spec).await?;
        if let Some(name) = &replicas_of {
            self.forward.read(|state| crate::services::scoring::add_replica(state, &mut spec, name))?;
        }
        self.forward.read(|state| rights::admit(state, &mut spec, &request.user))?;
        Box::pin(self.check_rules(&spec, &request)).await?;
        let of_rights =
            call::take_warnings().into_iter().map(|message| SpecWarning { field: String::new(), message });
        let warnings: Vec<SpecWarning> = self
            .check_possible(&spec)
            .await?
            .into_iter()
            .chain(unsent)
            .chain(of_batch)
            .chain(of_rights)
            .collect();
        let missing_workers = if warnings.is_empty() {
            BTreeMap::new()
        } else {
            self.forward.read(|state| missing_workers(state, &spec))
        };
        if let Some(unread) = unread_warnings {
            spec.unread_warnings =
                self.forward.read(|state| kept_warnings(state, &request, unread, &warnings));
        }
        // 3. Write it to the log.
        let forecast = self.forecast(&spec).await;
        let (mut spec, bytes) = self.encode_job(spec).await?;
        let name = spec.name.clone();
        let reply = match of.and_then(|of| of.firing) {
            Some((id, number)) => {
                let user = request.user.clone();
                let step =
                    FiringStep::Submit { id, number, user, spec: bytes.0, forecast_micro_usd: forecast };
                self.forward.one(Command::Fire(Box::new(step))).await?
            }
            None => match self.propose_job(&request, bytes, forecast, hold).await {
                // An earlier try of this request was still on its way, and has the time of its own arrival.
                Err(ApiError::Rejected(Rejection::RequestIdReused { .. }))
                    if now.is_some() && now.as_ref() == spec.run.as_deref() =>
                {
                    self.forward.catch_up().await?;
                    let RunFacts { time, previous_time, .. } = self.run_facts(&request);
                    spec.run = Some(Box::new(RunFacts { time, previous_time, ..now.unwrap_or_default() }));
                    self.propose_job(&request, self.encode_job(spec).await?.1, forecast, hold).await?
                }
                reply => reply?,
            },
        };
        let Reply::Submitted { job, tasks, indices } = reply else {
            return Err(ApiError::Stopped("unexpected reply to a submission".to_owned()));
        };

        pass(Point::SubmitReplyBefore);
        Ok(Submitted { job, tasks, indices, name, warnings, missing_workers, file_warnings })
    }

    /// Runs the check of a job file on a blocking thread, and fits a batch job to the workers.
    pub(crate) async fn resolve_job(
        &self,
        check: impl FnOnce() -> Result<Checked, ApiError> + Send + 'static,
        request: &Request,
    ) -> Result<(Checked, Vec<SpecWarning>), ApiError> {
        let (forward, user) = (self.forward.clone(), request.user.clone());
        let resolve = move || {
            let mut checked = check()?;
            let named = checked.spec.queue.clone();
            let warnings =
                forward.read(|state| resolve_batch(state, &mut checked.spec, &user)).map_err(impossible)?;
            if checked.spec.queue != named && checked.spec.priority == DEFAULT_PRIORITY {
                forward.read(|state| fit_priority(state, &mut checked.spec));
            }
            if checked.spec.compat_slurm {
                forward.read(|state| crate::queues::admission::read_unlimited_time(state, &mut checked.spec));
            }
            Ok((checked, Vec::from_iter(warnings)))
        };
        on_thread(resolve).await?
    }

    /// Checks that the caller may use the queue, the secrets and the receivers of a job.
    pub(crate) async fn admit_job(&self, spec: &mut JobSpec) -> Result<Option<SpecWarning>, ApiError> {
        if spec.budget.is_some() || !self.forward.read(|state| state.has_queue(&spec.queue)) {
            // Another member may have got the queue, a quota or a price a moment ago.
            self.forward.catch_up().await?;
        }
        spec.bind_secrets(&self.forward.read(|state| state.access().namespace_of(&spec.queue).to_owned()));
        self.forward.read(|state| check_queue(state, &spec.queue))?;
        self.check_created(&spec.queue)?;
        if spec.budget.is_some() {
            self.check_prices()?;
        }
        if spec.commons.iter().any(has_new_setting) {
            Box::pin(check_new_setting(&self.forward)).await?;
        }
        self.check_secrets(spec).await?;
        self.admit_notify(spec)
    }

    async fn check_workdir(&self, spec: &JobSpec) -> Result<(), ApiError> {
        let Some(workdir) = spec.workdir.filter(|id| self.store.just_sent().get(*id).is_none()) else {
            return Ok(());
        };
        let look = || async {
            // The workers refuse a store that another cluster has taken over.
            self.store.check_owner().await?;
            self.store.exists(workdir).await
        };
        if patiently(deadline(), look).await? { Ok(()) } else { Err(ApiError::NoWorkdir) }
    }

    /// Rejects a job that could never run. Returns what the cluster cannot give it now.
    pub(crate) async fn check_possible(&self, spec: &JobSpec) -> Result<Vec<SpecWarning>, ApiError> {
        self.check_contracts(spec).await?;
        self.check_placing(spec).await?;
        self.refuse_impossible(spec)?;
        let timed = with_unread_time(spec);
        let timed = timed.as_ref().unwrap_or(spec);
        let mut warnings =
            self.forward.read(|state| request_warnings(state, timed, |queue| sees_queue(state, queue)));
        warnings.extend(self.time_warnings(spec));
        warnings.extend(self.forward.read(|state| super::ignored::warnings(state, spec)));
        Ok(warnings)
    }

    /// Sets the expected shares of a job's parts of GPUs, and encodes the job for the log.
    pub(crate) async fn encode_job(&self, mut spec: JobSpec) -> Result<(JobSpec, SpecBytes), ApiError> {
        self.forward.read(|state| super::gpu_parts::expect_shares(state, &mut spec));
        spec.drop_stated_pull(self.forward.read(State::rules));
        let is_large = spec.tasks.len() > 100;
        let encode = move || {
            let bytes = SpecBytes::encode(&spec);
            (spec, bytes)
        };
        Ok(if is_large { on_thread(encode).await? } else { encode() })
    }

    /// The logical time of a submission. A repeated request keeps that of its job.
    pub(crate) fn run_facts(&self, request: &Request) -> RunFacts {
        let earlier = self.forward.read(|state| match state.answer_to(request)? {
            Reply::Submitted { job, .. } => state.job(*job)?.spec.run.as_deref().cloned(),
            _ => None,
        });
        earlier.unwrap_or_else(|| RunFacts::at(wall_ms()))
    }

    /// The check of a job file, for a blocking thread. Only a definition or a plan `may_be_automatic`.
    pub(crate) fn checker(
        &self,
        request: &Request,
        job: Vec<u8>,
        format: Format,
        params: BTreeMap<String, String>,
        workdir: Option<BlobId>,
        (run, may_be_automatic): (RunFacts, bool),
        borrows_inputs: bool,
    ) -> impl FnOnce() -> Result<Checked, ApiError> + Send + use<> {
        let forward = self.forward.clone();
        let was_lenient = forward.read(|state| match state.answer_to(request) {
            Some(Reply::Submitted { job, .. }) => state.job(*job).is_some_and(|job| !job.spec.is_strict()),
            _ => false,
        });
        move || -> Result<Checked, ApiError> {
            let mut file = parse(&job, format, "job").map_err(ApiError::Spec)?;
            file.run_facts = run;
            file.borrows_inputs = borrows_inputs;
            file.version = forward.read(State::version);
            if file.is_automatic() && !may_be_automatic {
                let message = "a job with `schedule` or `on` is submitted by the cluster";
                let hint = "store it with `POST /v1/definitions` or `muster job put FILE`";
                return Err(DefinitionFault::invalid(message, hint).into());
            }
            if file.strict.is_none() && !file.is_for_slurm() {
                let queue = file.queue.as_deref().unwrap_or("default");
                file.strict =
                    forward.read(|state| state.queue_settings().specs().inherited(queue, |it| it.strict));
            }
            // A request from before the upgrade is still the same job.
            if was_lenient && file.is_strict() {
                file.version = BASELINE;
            }
            let has_priority = file.priority.is_some();
            if workdir.is_none() && file.workdir_path().is_some() {
                return Err(ApiError::WorkdirNotSent);
            }
            let texts: Vec<String> = params.iter().map(|(name, value)| format!("{name}={value}")).collect();
            file.set_params(&texts).map_err(ApiError::Spec)?;
            let mut checked = muster_job_file::check(&file, workdir).map_err(ApiError::Spec)?;
            let ignore = file.ignore_globs();
            let bytes: usize = ignore.iter().map(|pattern| pattern.len() + 1).sum();
            if bytes <= IGNORE_BYTES_MAX {
                checked.spec.ignore = ignore;
            }
            if file.gitignore() {
                checked.spec.code.get_or_insert_default().uses_gitignore = true;
            }
            if !has_priority {
                forward.read(|state| fit_priority(state, &mut checked.spec));
            }
            Ok(checked)
        }
    }

    pub(crate) async fn propose_job(
        &self,
        request: &Request,
        spec: SpecBytes,
        forecast_micro_usd: Option<u64>,
        is_held: bool,
    ) -> Result<Reply, ApiError> {
        let submit = |spec: SpecBytes, parts: u32| {
            let request = request.clone();
            if is_held {
                Command::SubmitHeld { request, spec, parts, forecast_micro_usd }
            } else {
                Command::Submit { request, spec, parts, forecast_micro_usd }
            }
        };
        if spec.0.len() <= BATCH_BYTES_MAX - 4096 {
            return self.forward.one(submit(spec, 0)).await;
        }
        let mut parts = 0;
        for bytes in spec.0.chunks(PART_BYTES) {
            self.forward
                .one(Command::SubmitPart { request: request.clone(), part: parts, bytes: bytes.to_vec() })
                .await?;
            parts += 1;
        }
        self.forward.one(submit(SpecBytes(Vec::new()), parts)).await
    }

    /// The expected cost of the job. `None` if no budget needs it.
    pub(crate) async fn forecast(&self, spec: &JobSpec) -> Option<u64> {
        let has_budget = |state: &State| {
            state.budget_scopes(&spec.queue).iter().any(|scope| state.ledger().budgets().contains_key(scope))
        };
        if spec.budget.is_some() || self.forward.read(has_budget) {
            self.expected_cost(spec, &BTreeMap::new()).await
        } else {
            None
        }
    }

    /// In millionths of a USD. Each task with its own settings is compared with all workers, unless
    /// `planned` has workers for the number of these settings.
    pub(crate) async fn expected_cost(
        &self,
        spec: &JobSpec,
        planned: &BTreeMap<usize, Vec<WorkerId>>,
    ) -> Option<u64> {
        let mut costs = Vec::new();
        let mut commons = spec.commons.iter();
        let read = self.forward.read_slices(|state, _, slice| {
            let workers = cost_forecast::PricedWorkers::of(state);
            while let Some(common) = slice.next_of(&mut commons) {
                let cost = workers.cost_of(common, planned.get(&costs.len()).map_or(&[], Vec::as_slice));
                slice.spend(if cost.is_some() { workers.count() } else { 0 });
                costs.push(cost);
            }
        });
        read.await;
        cost_forecast::total(spec, &costs)
    }

    /// Rejects a job with a task that fits no registered worker and no machine of a pool.
    pub(crate) fn refuse_impossible(&self, spec: &JobSpec) -> Result<(), ApiError> {
        for (number, common) in spec.commons.iter().enumerate() {
            let ranks = common.gang.as_ref().map_or(1, |gang| gang.min);
            // Read under the lock without a copy of the workers. Even among ten thousand of them, one
            // that fits is usually found early.
            let check = |state: &State| could_ever_run(state, &common.resources, ranks);
            let Err((message, hint)) = self.forward.read(check) else { continue };
            let task =
                spec.tasks.iter().find(|task| task.common as usize == number).map_or("", |task| &task.name);
            return Err(ApiError::Impossible { message: format!("task \"{task}\" {message}"), hint });
        }
        Ok(())
    }
}

/// Whether a worker or a new machine of a pool could ever run a task, else the reason and the next step.
/// Without both, every task is possible, because workers may join later. The same applies to a pool
/// without a template: its machines are unknown until one joins.
fn could_ever_run(state: &State, resources: &Resources, ranks: u32) -> Result<(), (String, String)> {
    let pools = || state.fleet().pools.iter().filter(|(_, pool)| pool.max > 0);
    let mut templates = pools().filter_map(|(_, pool)| pool.template.as_deref());
    let is_unknown = state.workers().next().is_none() && pools().any(|(_, pool)| pool.template.is_none());
    if is_unknown || templates.any(|machine| fits_empty(resources, machine)) {
        return Ok(());
    }
    // The message names the largest worker.
    let machines: Vec<WorkerSpec> = pools()
        .filter_map(|(name, pool)| {
            let machine = pool.template.as_deref()?.clone();
            let machine = WorkerSpec { name: format!("pool {name}"), ..machine };
            Some(std::iter::repeat_n(machine, pool.max.min(MACHINES_MAX) as usize))
        })
        .flatten()
        .collect();
    let all = state.workers().map(|worker| &worker.spec).chain(&machines);
    could_ever_fit(resources, all.clone()).map_err(|short| {
        let hint = nearest(resources, ranks, all).unwrap_or(short.hint);
        (short.message, hint)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::queues::queue::{QueueChange, QueueSetting};
    use muster_model::time::Stamp;
    use muster_model::workers::fleet::{Fleet, PoolSpec};
    use muster_model::workers::gpu_spec;
    use muster_model::workers::resources::{GpuAmount, GpuRequest};
    use muster_state::Entry;

    #[test]
    fn impossible_request_is_rejected_by_the_templates_of_empty_pools() {
        let command = |template: Option<Box<WorkerSpec>>| {
            let pool = PoolSpec { max: 4, template, ..PoolSpec::default() };
            let fleet = Fleet { pools: BTreeMap::from([("gpu".to_owned(), pool)]), ..Fleet::default() };
            Command::SetFleet { fleet: Box::new(fleet) }
        };
        let devices = gpu_spec::parse("8xH100-80GB").expect("GPUs");
        let template = WorkerSpec { cpu_milli: 96_000, devices, ..WorkerSpec::default() };
        let gpus = |count| {
            let gpus = GpuRequest { amount: GpuAmount::Whole(count), ..GpuRequest::default() };
            Resources { gpus: Some(gpus), ..Resources::default() }
        };
        let mut state = State::new();
        assert_eq!(could_ever_run(&state, &gpus(16), 1), Ok(()), "workers may join");
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &command(None) });
        assert_eq!(could_ever_run(&state, &gpus(16), 1), Ok(()), "the machines are unknown");
        state.apply(Entry { index: 2, stamp: Stamp::default(), command: &command(Some(Box::new(template))) });
        assert_eq!(could_ever_run(&state, &gpus(8), 1), Ok(()));
        let (message, hint) = could_ever_run(&state, &gpus(16), 1).expect_err("impossible");
        assert_eq!(message, "asks for 16 GPUs, but the largest worker (pool gpu) has 8");
        assert!(hint.contains("ask for at most 8 GPUs"), "{hint}");
    }

    #[test]
    fn default_priority_fits_the_range_of_the_queue() {
        let settings = vec![QueueSetting::Priorities(Some((10, 40)))];
        let change = Box::new(QueueChange::Set { queue: "night".to_owned(), settings });
        let request = Request { id: "r1".to_owned(), user: "ann".to_owned() };
        let command = Command::ChangeQueue { request, change };
        let mut state = State::new();
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &command });
        let priority_in = |queue: &str| {
            let file = format!("queue: {queue}\ntasks: {{a: {{run: x}}}}");
            let loaded = muster_job_file::load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
            let mut job = loaded.expect("a job").1.spec;
            fit_priority(&state, &mut job);
            assert!(!job.volunteers(), "its owner has chosen no priority");
            job.priority
        };
        assert_eq!((priority_in("night"), priority_in("default")), (40, 50));
    }
}
