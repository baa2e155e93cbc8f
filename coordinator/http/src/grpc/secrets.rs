//! The gRPC adapter of `muster.api.v1.Secrets`.

use super::{accepts_stale, named, read, user_of};
use muster_api::access::secrets::secret_id;
use muster_api::service::{Service, request};
use muster_model::access::secret::{SecretValue, VALUE_BYTES};
use muster_proto::api::secrets_server::{Secrets, SecretsServer};
use muster_proto::api::{
    DeleteSecretRequest, Document, ListSecretsRequest, MutationReply, RotateSecretsKeyRequest,
    SetSecretReply, SetSecretRequest,
};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes: a value that is twice too large still gets a helpful error.
const REQUEST_BYTES_MAX: usize = 2 * VALUE_BYTES;

/// The service.
pub struct SecretCalls(Service);

impl SecretCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> SecretsServer<Self> {
        SecretsServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

impl Secrets for SecretCalls {
    async fn set(&self, call: Request<SetSecretRequest>) -> Result<Response<SetSecretReply>, Status> {
        let caller = user_of(&call);
        let SetSecretRequest { request_id, user, namespace, name, value } = call.into_inner();
        let by = request(request_id, named(user, caller))?;
        let value = SecretValue::new(value.into());
        let version = self.0.set_secret(by, secret_id(namespace, name)?, value).await?;
        Ok(Response::new(SetSecretReply { version }))
    }

    async fn list(&self, call: Request<ListSecretsRequest>) -> Result<Response<Document>, Status> {
        let accepts_stale = accepts_stale(&call);
        read(accepts_stale, self.0.list_secrets(call.into_inner().namespace.as_deref())).await
    }

    async fn delete(&self, call: Request<DeleteSecretRequest>) -> Result<Response<MutationReply>, Status> {
        let caller = user_of(&call);
        let DeleteSecretRequest { request_id, user, namespace, name, force } = call.into_inner();
        let by = request(request_id, named(user, caller))?;
        let indices = self.0.delete_secret(by, secret_id(namespace, name)?, force).await?;
        Ok(Response::new(MutationReply { indices }))
    }

    async fn rotate_key(
        &self,
        call: Request<RotateSecretsKeyRequest>,
    ) -> Result<Response<MutationReply>, Status> {
        let caller = user_of(&call);
        let RotateSecretsKeyRequest { request_id, user } = call.into_inner();
        let indices = self.0.rotate_secrets_key(request(request_id, named(user, caller))?).await?;
        Ok(Response::new(MutationReply { indices }))
    }
}
