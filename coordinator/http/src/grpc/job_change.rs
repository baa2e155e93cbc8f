//! The calls `Update`, `Requeue` and `Signal`.

use super::{named, user_of};
use muster_api::jobs::job_change::{self, Settings};
use muster_api::service::{Service, request};
use muster_model::jobs::job_change::JobChange;
use muster_proto::api::{Mutation, MutationReply, SignalJobRequest, UpdateRequest};
use tonic::{Request, Response, Status};

type Answer = Result<Response<MutationReply>, Status>;

pub(super) async fn update(service: &Service, call: Request<UpdateRequest>) -> Answer {
    let caller = user_of(&call);
    let UpdateRequest { request_id, target, user, priority, queue, time, memory, gpus } = call.into_inner();
    let change = Settings { priority, queue, time, memory, gpus }.change()?;
    send(service, caller, Mutation { request_id, target, user }, change).await
}

pub(super) async fn requeue(service: &Service, call: Request<Mutation>) -> Answer {
    let caller = user_of(&call);
    send(service, caller, call.into_inner(), JobChange::Requeue).await
}

pub(super) async fn signal(service: &Service, call: Request<SignalJobRequest>) -> Answer {
    let caller = user_of(&call);
    let SignalJobRequest { request_id, target, user, signal } = call.into_inner();
    let change = job_change::signal(&signal)?;
    send(service, caller, Mutation { request_id, target, user }, change).await
}

async fn send(service: &Service, caller: String, asked: Mutation, change: JobChange) -> Answer {
    let by = request(asked.request_id, named(asked.user, caller))?;
    let indices = service.change_job(by, &asked.target, change).await?;
    Ok(Response::new(MutationReply { indices }))
}
