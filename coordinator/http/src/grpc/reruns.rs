//! The gRPC adapter of `muster.api.v1.Reruns`.

use super::{blobs, document, named, user_of};
use muster_api::jobs::rerun::RerunFrom;
use muster_api::service::{Service, request};
use muster_proto::api::reruns_server::{Reruns, RerunsServer};
use muster_proto::api::{Document, RerunFromRequest};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes. Parameters take the most space.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The service.
pub struct RerunCalls(Service);

impl RerunCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> RerunsServer<Self> {
        RerunsServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

impl Reruns for RerunCalls {
    async fn rerun_from(&self, call: Request<RerunFromRequest>) -> Result<Response<Document>, Status> {
        let caller = user_of(&call);
        let RerunFromRequest { request_id, user, job, from, params, memory, workdir, no_cache } =
            call.into_inner();
        let by = request(request_id, named(user, caller))?;
        let workdir = if workdir.is_empty() { None } else { Some(blobs::blob_id(&workdir)?) };
        document(&self.0.rerun_from(by, job, RerunFrom { from, params, memory, workdir, no_cache }).await?)
    }
}
