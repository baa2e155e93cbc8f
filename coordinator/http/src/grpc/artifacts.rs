//! The gRPC adapter of `muster.api.v1.Artifacts`.

use super::blobs::blob_id;
use super::{accepts_stale, document, named, read, timeout, user_of};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use muster_api::artifacts::{ArtifactPage, Limits, Named};
use muster_api::service::{Service, request};
use muster_proto::api::artifacts_server::{Artifacts, ArtifactsServer};
use muster_proto::api::{
    AliasArtifactRequest, ArtifactRequest, Blob, DeleteArtifactRequest, Document, DownloadArtifactRequest,
    KeepArtifactsRequest, ListArtifactsRequest, PutArtifactRequest,
};
use muster_security::access::call;
use std::pin::Pin;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes. It has only names.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Maximum and default number of artifacts in a page.
const PAGE_MAX: u32 = 1_000;

/// The service.
pub struct ArtifactCalls(Service);

impl ArtifactCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> ArtifactsServer<Self> {
        // Answers are not compressed: most of their bytes are models and data that do not shrink.
        ArtifactsServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
    }
}

impl Artifacts for ArtifactCalls {
    async fn list(&self, call: Request<ListArtifactsRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let ListArtifactsRequest { namespace, collection, job, after, limit } = call.into_inner();
        let limit = if limit == 0 { PAGE_MAX } else { limit.min(PAGE_MAX) };
        let page = ArtifactPage { namespace, collection, job, after, limit: limit as usize };
        read(accepts_stale, self.0.list_artifacts(&page)).await
    }

    async fn show(&self, call: Request<ArtifactRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let ArtifactRequest { name, namespace } = call.into_inner();
        read(accepts_stale, self.0.show_artifact(&Named { name, namespace })).await
    }

    type DownloadStream = Pin<Box<dyn Stream<Item = Result<Blob, Status>> + Send>>;

    async fn download(
        &self,
        call: Request<DownloadArtifactRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let deadline = timeout::of(&call);
        let DownloadArtifactRequest { name, namespace, hash, skip } = call.into_inner();
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        let blobs = self.0.artifact_blobs(&Named { name, namespace }, hash.as_deref(), skip).await?;
        let blobs =
            blobs.map(|blob| blob.map(|bytes| Blob { id: Bytes::new(), bytes }).map_err(Status::from));
        Ok(Response::new(timeout::limited(deadline, self.0.guard.limited(call::current(), blobs))))
    }

    async fn put(&self, call: Request<PutArtifactRequest>) -> Result<Response<Document>, Status> {
        let caller = user_of(&call);
        let PutArtifactRequest { request_id, user, name, namespace, manifest } = call.into_inner();
        let by = request(request_id, named(user, caller))?;
        let manifest = blob_id(&manifest)?;
        document(&self.0.put_artifact(by, &Named { name, namespace }, manifest).await?)
    }

    async fn alias(&self, call: Request<AliasArtifactRequest>) -> Result<Response<Document>, Status> {
        let caller = user_of(&call);
        let AliasArtifactRequest { request_id, user, name, namespace, alias } = call.into_inner();
        let by = request(request_id, named(user, caller))?;
        document(&self.0.alias_artifact(by, &Named { name, namespace }, alias).await?)
    }

    async fn delete(&self, call: Request<DeleteArtifactRequest>) -> Result<Response<Document>, Status> {
        let caller = user_of(&call);
        let DeleteArtifactRequest { request_id, user, name, namespace, all } = call.into_inner();
        let by = request(request_id, named(user, caller))?;
        document(&self.0.delete_artifact(by, &Named { name, namespace }, all).await?)
    }

    async fn keep(&self, call: Request<KeepArtifactsRequest>) -> Result<Response<Document>, Status> {
        let caller = user_of(&call);
        let KeepArtifactsRequest { request_id, user, name, namespace, versions, size, age } =
            call.into_inner();
        let by = request(request_id, named(user, caller))?;
        document(
            &self.0.keep_artifacts(by, &Named { name, namespace }, &Limits { versions, size, age }).await?,
        )
    }

    async fn lineage(&self, call: Request<ArtifactRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        let ArtifactRequest { name, namespace } = call.into_inner();
        read(accepts_stale, self.0.lineage(&Named { name, namespace })).await
    }
}
