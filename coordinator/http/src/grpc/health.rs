//! `grpc.health.v1`: the probes of load balancers and proxies that speak gRPC. They need neither a
//! token nor a client certificate.

use futures::{Stream, stream};
use muster_api::service::Service;
use muster_proto::api::api_server;
use muster_proto::externalscaler::external_scaler_server;
use std::pin::Pin;
use std::time::Duration;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Maximum size of a request in bytes. It contains only the name of a service.
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// Interval between the checks of a watched status.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// What a probe asks, which depends on the service that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Probe {
    /// Whether the process is alive, as `/healthz`. A member without a leader is alive, so an
    /// orchestrator does not restart it.
    Liveness,
    /// Whether the member can serve requests, as `/readyz`.
    Readiness,
}

impl Probe {
    /// The probe for this name. `None` if the member has no such service.
    fn named(service: &str) -> Option<Self> {
        match service {
            "liveness" => Some(Self::Liveness),
            "" | "readiness" | api_server::SERVICE_NAME | external_scaler_server::SERVICE_NAME => {
                Some(Self::Readiness)
            }
            _ => None,
        }
    }
}

/// The service.
#[derive(Clone)]
pub struct Probes(Service);

impl Probes {
    /// Creates the service in a form that can be added to a server.
    #[must_use]
    pub fn server(service: Service) -> HealthServer<Self> {
        HealthServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }

    async fn status(&self, probe: Option<Probe>) -> ServingStatus {
        match probe {
            None => ServingStatus::ServiceUnknown,
            Some(Probe::Liveness) => ServingStatus::Serving,
            Some(Probe::Readiness) => match self.0.ready().await {
                Ok(()) => ServingStatus::Serving,
                Err(_) => ServingStatus::NotServing,
            },
        }
    }
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for Probes {
    async fn check(
        &self,
        call: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = call.into_inner().service;
        let probe = Probe::named(&service).ok_or_else(|| {
            Status::not_found(format!("no service {service:?}; use \"readiness\", \"liveness\" or \"\""))
        })?;
        Ok(Response::new(answer(self.status(Some(probe)).await)))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Sends the status, and every change of it.
    async fn watch(&self, call: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let probe = Probe::named(&call.into_inner().service);
        let statuses = stream::unfold((self.clone(), None), move |(probes, sent)| async move {
            let mut is_first = sent.is_none();
            loop {
                if !std::mem::take(&mut is_first) {
                    tokio::time::sleep(CHECK_EVERY).await;
                }
                let status = probes.status(probe).await;
                if sent != Some(status) {
                    return Some((Ok::<_, Status>(answer(status)), (probes, Some(status))));
                }
            }
        });
        Ok(Response::new(Box::pin(statuses)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_probe_depends_on_the_named_service() {
        for (service, probe) in [
            ("", Some(Probe::Readiness)),
            ("readiness", Some(Probe::Readiness)),
            ("muster.api.v1.Api", Some(Probe::Readiness)),
            ("externalscaler.ExternalScaler", Some(Probe::Readiness)),
            ("liveness", Some(Probe::Liveness)),
            ("muster.raft.v1.Raft", None),
        ] {
            assert_eq!(Probe::named(service), probe, "{service:?}");
        }
    }
}
