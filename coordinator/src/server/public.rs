//! The routes for users and their programs: REST, gRPC and the dashboard. Those for members and workers
//! are added at the start of the member.

use axum::Router;
use muster_api::Service;
use muster_api::handler::GrpcServices;
use muster_http::grpc::access::AccessCalls;
use muster_http::grpc::artifacts::ArtifactCalls;
use muster_http::grpc::definitions::DefinitionCalls;
use muster_http::grpc::enter::TaskCalls;
use muster_http::grpc::health::Probes;
use muster_http::grpc::notify::NotifyCalls;
use muster_http::grpc::queues::QueueCalls;
use muster_http::grpc::reruns::RerunCalls;
use muster_http::grpc::reservations::ReservationCalls;
use muster_http::grpc::routing::RoutingCalls;
use muster_http::grpc::secrets::SecretCalls;
use muster_http::grpc::services::ServiceCalls;
use muster_http::grpc::slurm::SlurmCalls;
use muster_http::grpc::usage::UsageCalls;
use muster_http::grpc::{Grpc, reflection};
use muster_http::keda::Keda;
use muster_http::rest;
use tokio_util::sync::CancellationToken;

/// REST and the dashboard. Streams of the dashboard end with `stop`.
pub(super) fn router(service: &Service, stop: &CancellationToken) -> Router {
    rest::router(service.clone()).merge(muster_web::router(service.clone(), stop.clone()))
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
