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
use crate::api::grpc::{Grpc, reflection};
use crate::api::handler::GrpcServices;
use crate::api::keda::Keda;
use crate::api::{Service, rest};
use axum::Router;
use tokio_util::sync::CancellationToken;

/// REST and the dashboard. Streams of the dashboard end with `stop`.
pub(super) fn router(service: &Service, stop: &CancellationToken) -> Router {
    rest::router(service.clone()).merge(crate::web::router(service.clone(), stop.clone()))
}

/// The gRPC services, which are behind the guard.
pub(super) fn services(service: &Service) -> GrpcServices {
    let mut services = GrpcServices::default();
    services
        .serve(Grpc::server(service.clone()))
        .serve(Probes::server(service.clone()))
        .serve(Keda::server(service.clone()))
        .serve(AccessCalls::server(service.clone()))
        .serve(SecretCalls::server(service.clone()))
        .serve(TaskCalls::server(service.clone()))
        .serve(NotifyCalls::server(service.clone()))
        .serve(DefinitionCalls::server(service.clone()))
        .serve(ServiceCalls::server(service.clone()))
        .serve(ServiceCalls::for_gateways(service.clone()))
        .serve(QueueCalls::server(service.clone()))
        .serve(RoutingCalls::server(service.clone()))
        .serve(RerunCalls::server(service.clone()))
        .serve(ArtifactCalls::server(service.clone()))
        .serve(ReservationCalls::server(service.clone()))
        .serve(SlurmCalls::server(service.clone()))
        .serve(UsageCalls::server(service.clone()));
    reflection::add(&mut services);
    services
}
