//! The gRPC adapter of `muster.worker.v1.OwnJob`, with which a job for Slurm acts on itself.

use super::methods::document;
use muster_api::handler::GrpcServices;
use muster_api::jobs::job_change::signal;
use muster_api::service::{Service, Verb, request};
use muster_api::views::SlurmFilter;
use muster_api::workers::worker::Workers;
use muster_model::access::grants::{Grant, Role};
use muster_model::ids::Token;
use muster_model::jobs::attempt::AttemptState;
use muster_model::jobs::job_change::JobChange;
use muster_model::reply::Rejection;
use muster_node::error::ApiError;
use muster_proto::api::Document;
use muster_proto::worker::own_job_server::{OwnJob, OwnJobServer};
use muster_proto::worker::{OwnJobReply, OwnJobRequest};
use muster_security::access::call::{Call, Identity, within};
use muster_security::access::rule_of;
use muster_state::State;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// How long a request waits for the report that its attempt runs. The worker gives up after 30 s.
const START_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The service for workers.
pub struct OwnJobCalls(Service, Workers);

impl OwnJobCalls {
    /// Adds the service, which checks the worker itself. A caller that did this would compile its use cases again.
    pub fn add_to(services: &mut GrpcServices, service: Service, workers: Workers) {
        services
            .serve(OwnJobServer::new(Self(service, workers)).max_decoding_message_size(REQUEST_BYTES_MAX));
    }
}

/// The job of an attempt.
struct Own {
    job: u64,
    task: String,
    owner: Identity,
}

/// `None` unless the attempt belongs to a job for Slurm and runs on this worker.
fn own(state: &State, token: Token, worker: &str) -> Option<Own> {
    let attempt = state.attempt(token)?;
    attempt.seat_on(state.worker_named(worker)?.id)?;
    let job = state.job(attempt.at.job).filter(|job| job.spec.compat_slurm)?;
    let namespace = Some(state.access().namespace_of(&job.spec.queue).to_owned());
    let grants = vec![Grant { role: Role::Submitter, namespace }];
    let owner = Identity {
        user: state.ownership(&state.job_object(job.id, &job.spec.queue))?.owner,
        grants,
        is_shared: false,
        token: None,
    };
    Some(Own { job: job.id.0, task: job.spec.task(attempt.at.task)?.name.to_string(), owner })
}

impl OwnJob for OwnJobCalls {
    async fn ask(&self, call: Request<OwnJobRequest>) -> Result<Response<OwnJobReply>, Status> {
        let (service, worker) = (&self.0, self.1.authenticate(&call)?.name);
        let OwnJobRequest { token, request_id, verb, index, value } = call.into_inner();
        let token = Token(token);
        service.forward.catch_up().await?;
        let found = service.forward.read(|state| own(state, token, &worker));
        let Own { job, task, owner } = found.ok_or(ApiError::Rejected(Rejection::Fenced { token }))?;
        // A script can ask before the log has its start.
        let starts =
            |state: &State| state.attempt(token).is_some_and(|it| it.state == AttemptState::Starting);
        let began = Instant::now();
        while service.forward.read(starts) && began.elapsed() < START_WITHIN {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let target = index.map_or_else(|| job.to_string(), |index| format!("{job}.{task}[{index}]"));
        let name = match verb.as_str() {
            "list" => {
                let from = (job, index.unwrap_or(0));
                let filter =
                    SlurmFilter { jobs: vec![job], ended_since_ms: Some(0), from, ..SlurmFilter::default() };
                let Document { json } = document(&service.slurm_jobs(&filter).await?)?.into_inner();
                return Ok(Response::new(OwnJobReply { json }));
            }
            "cancel" => "Api/Cancel",
            "hold" => "Api/Hold",
            "release" => "Api/Release",
            "requeue" => "Api/Requeue",
            "signal" => "Api/Signal",
            _ => "",
        };
        let unknown = || ApiError::BadRequest(format!("a job cannot {verb:?} itself"));
        let (name, rule) = rule_of(name).ok_or_else(unknown)?;
        let by = request(request_id, owner.user.clone())?;
        let change = async {
            match Verb::named(&verb) {
                Some(verb) => service.mutate(verb, by, &target).await,
                None if verb == "signal" => service.change_job(by, &target, signal(&value)?).await,
                None => service.change_job(by, &target, JobChange::Requeue).await,
            }
        };
        // The audit log has the change as one of the job's user, from the attempt.
        let from = format!("job {job} on {worker}");
        within(Arc::new(Call::new(name, rule, owner, from)), change).await?;
        Ok(Response::new(OwnJobReply::default()))
    }
}
