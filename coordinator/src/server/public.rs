//! The routes for users and their programs: REST, gRPC and the dashboard. Those for members and workers
//! are added at the start of the member.

use crate::api::grpc::access::AccessCalls;
use crate::api::grpc::artifacts::ArtifactCalls;
use crate::api::grpc::definitions::DefinitionCalls;
use crate::api::grpc::enter::TaskCalls;
use crate::api::grpc::health::Probes;
use crate::api::grpc::notify::NotifyCalls;
use crate::api::grpc::queues::QueueCalls;
use crate::api::grpc::reruns::RerunCalls;
use crate::api::grpc::reservations::ReservationCalls;
use crate::api::grpc::routing::RoutingCalls;
use crate::api::grpc::secrets::SecretCalls;
use crate::api::grpc::services::ServiceCalls;
use crate::api::grpc::slurm::SlurmCalls;
use crate::api::grpc::usage::UsageCalls;
use crate::api::grpc::{Grpc, reflection, timeout};
use crate::api::guard::{self, Guard};
use crate::api::keda::Keda;
use crate::api::{Service, rest};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// One routing table for all of them, behind the guard. Streams of the dashboard end with `stop`.
pub(super) fn routes(service: &Service, guard: Guard, stop: &CancellationToken) -> Router {
    let dashboard = crate::web::router(service.clone(), stop.clone());
    let public = Routes::from(rest::router(service.clone()).merge(dashboard))
        .add_service(Probes::server(service.clone()))
        .add_service(Keda::server(service.clone()))
        .add_service(AccessCalls::server(service.clone()))
        .add_service(SecretCalls::server(service.clone()))
        .add_service(TaskCalls::server(service.clone()))
        .add_service(NotifyCalls::server(service.clone()))
        .add_service(DefinitionCalls::server(service.clone()))
        .add_service(ServiceCalls::server(service.clone()))
        .add_service(ServiceCalls::for_gateways(service.clone()))
        .add_service(QueueCalls::server(service.clone()))
        .add_service(RoutingCalls::server(service.clone()))
        .add_service(RerunCalls::server(service.clone()))
        .add_service(ArtifactCalls::server(service.clone()))
        .add_service(ReservationCalls::server(service.clone()))
        .add_service(SlurmCalls::server(service.clone()))
        .add_service(UsageCalls::server(service.clone()))
        .add_service(Grpc::server(service.clone()));
    reflection::add(public).into_axum_router().layer(from_fn_with_state(guard, on_request))
}

/// The deadline and the guard share a layer, because each layer clones all layers below it for every call.
async fn on_request(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    timeout::end_in_time(request, move |request| guard::on_grpc(guard, request, next)).await
}
