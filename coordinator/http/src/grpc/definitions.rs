//! The gRPC adapter of `muster.api.v1.Definitions`.

use super::{blobs, document, job_warning, named, user_of};
use muster_api::automation::definitions::{Backfill, Manual, Named};
use muster_api::service::{Service, request};
use muster_job_file::Format;
use muster_model::automation::definition::{DefinitionChange, FILE_BYTES_MAX};
use muster_proto::api::definitions_server::{Definitions, DefinitionsServer};
use muster_proto::api::{
    BackfillRequest, ChangeDefinitionRequest, Document, GetDefinitionRequest, ListDefinitionsRequest,
    PutDefinitionRequest, SubmitDefinitionRequest, SubmitReply,
};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// The service.
pub struct DefinitionCalls(Service);

impl DefinitionCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> DefinitionsServer<Self> {
        DefinitionsServer::new(Self(service))
            .max_decoding_message_size(2 * FILE_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }

    async fn change(
        &self,
        call: Request<ChangeDefinitionRequest>,
        change: DefinitionChange,
    ) -> Result<Response<Document>, Status> {
        let of_token = user_of(&call);
        let ChangeDefinitionRequest { request_id, user, name, namespace } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        document(&self.0.change_definition(by, &Named { name, namespace }, change).await?)
    }
}

impl Definitions for DefinitionCalls {
    async fn put(&self, call: Request<PutDefinitionRequest>) -> Result<Response<Document>, Status> {
        let of_token = user_of(&call);
        let PutDefinitionRequest { request_id, user, job, workdir } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        let workdir = if workdir.is_empty() { None } else { Some(blobs::blob_id(&workdir)?) };
        document(&self.0.put_definition(by, (job.into_bytes(), Format::Json), workdir).await?)
    }

    async fn list(&self, call: Request<ListDefinitionsRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_definitions(&call.into_inner().namespace).await?)
    }

    async fn get(&self, call: Request<GetDefinitionRequest>) -> Result<Response<Document>, Status> {
        let GetDefinitionRequest { name, namespace } = call.into_inner();
        document(&self.0.get_definition(&Named { name, namespace }).await?)
    }

    async fn delete(&self, call: Request<ChangeDefinitionRequest>) -> Result<Response<Document>, Status> {
        self.change(call, DefinitionChange::Delete).await
    }

    async fn pause(&self, call: Request<ChangeDefinitionRequest>) -> Result<Response<Document>, Status> {
        self.change(call, DefinitionChange::Pause).await
    }

    async fn resume(&self, call: Request<ChangeDefinitionRequest>) -> Result<Response<Document>, Status> {
        self.change(call, DefinitionChange::Resume).await
    }

    async fn submit(&self, call: Request<SubmitDefinitionRequest>) -> Result<Response<SubmitReply>, Status> {
        let of_token = user_of(&call);
        let SubmitDefinitionRequest { request_id, user, name, namespace, params, date, hold, no_cache } =
            call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        let manual = Manual { params: params.into_iter().collect(), date, hold, no_cache };
        let done = self.0.submit_definition(by, &Named { name, namespace }, manual).await?;
        Ok(Response::new(SubmitReply {
            job: done.job.0,
            tasks: done.tasks,
            indices: done.indices,
            name: done.name,
            file_warnings: done.file_warnings.into_iter().map(job_warning).collect(),
            warnings: done.warnings.into_iter().map(job_warning).collect(),
        }))
    }

    async fn backfill(&self, call: Request<BackfillRequest>) -> Result<Response<Document>, Status> {
        let of_token = user_of(&call);
        let BackfillRequest {
            request_id,
            user,
            name,
            namespace,
            from,
            to,
            max_running,
            reverse,
            reprocess,
            dry_run,
            cancel,
        } = call.into_inner();
        let by = request(request_id, named(user, of_token))?;
        let asked = Backfill { from, to, max_running, reverse, reprocess, dry_run, cancel };
        document(&self.0.backfill(by, &Named { name, namespace }, asked).await?)
    }
}
