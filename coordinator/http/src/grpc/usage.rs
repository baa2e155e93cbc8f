//! The gRPC adapter of `muster.api.v1.Usage`.

use super::{accepts_stale, read};
use muster_api::jobs::usage::UsageQuery;
use muster_api::service::Service;
use muster_proto::api::usage_server::{Usage, UsageServer};
use muster_proto::api::{Document, GetRequest, ListRequest, UsageRequest};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The service.
pub struct UsageCalls(Service);

impl UsageCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> UsageServer<Self> {
        UsageServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

impl Usage for UsageCalls {
    async fn of_attempts(&self, call: Request<UsageRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let UsageRequest { id, curves, sort, lowest, limit } = call.into_inner();
        read(accepts_stale, self.0.usage(&UsageQuery { id, curves, sort, lowest, limit })).await
    }

    async fn of_worker(&self, call: Request<GetRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.worker_samples(&call.into_inner().id)).await
    }

    async fn unused(&self, call: Request<ListRequest>) -> Result<Response<Document>, Status> {
        read(accepts_stale(&call), self.0.unused()).await
    }
}
