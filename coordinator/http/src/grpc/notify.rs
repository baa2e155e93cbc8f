//! The gRPC adapter of `muster.api.v1.Notifications`.

use super::{document, named, user_of};
use muster_api::service::{Service, request};
use muster_node::error::ApiError;
use muster_proto::api::notifications_server::{Notifications, NotificationsServer};
use muster_proto::api::{
    AnswerApprovalRequest, Document, ListRequest, RetryDeliveriesRequest, SetSloRequest, SubscribeRequest,
    WebhookSecretRequest,
};
use serde::de::DeserializeOwned;
use serde_json::json;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The service.
pub struct NotifyCalls(Service);

impl NotifyCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> NotificationsServer<Self> {
        NotificationsServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

/// Reads a part of a job file.
fn parsed<T: DeserializeOwned>(json: Option<&str>) -> Result<Option<T>, ApiError> {
    let read = json.map(serde_json::from_str).transpose();
    read.map_err(|error| ApiError::BadRequest(format!("invalid settings: {error}")))
}

impl Notifications for NotifyCalls {
    async fn subscribe(&self, call: Request<SubscribeRequest>) -> Result<Response<Document>, Status> {
        let user = named(call.get_ref().user.clone(), user_of(&call));
        let asked = call.into_inner();
        let (by, new) = (request(asked.request_id, user)?, parsed(asked.notify.as_deref())?);
        self.0.subscribe(by, asked.name, (asked.queue, asked.of_user), new).await?;
        document(&json!({ "changed": 1 }))
    }

    async fn list_subscriptions(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_subscriptions().await?)
    }

    async fn list_deliveries(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_deliveries().await?)
    }

    async fn retry_deliveries(
        &self,
        call: Request<RetryDeliveriesRequest>,
    ) -> Result<Response<Document>, Status> {
        let user = named(call.get_ref().user.clone(), user_of(&call));
        let asked = call.into_inner();
        let changed = self.0.retry_deliveries(request(asked.request_id, user)?, &asked.ids).await?;
        document(&json!({ "changed": changed }))
    }

    async fn get_webhook_secret(
        &self,
        call: Request<WebhookSecretRequest>,
    ) -> Result<Response<Document>, Status> {
        document(&self.0.webhook_secret(&call.get_ref().namespace)?)
    }

    async fn list_approvals(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_approvals().await?)
    }

    async fn answer(&self, call: Request<AnswerApprovalRequest>) -> Result<Response<Document>, Status> {
        let user = named(call.get_ref().user.clone(), user_of(&call));
        let asked = call.into_inner();
        let by = request(asked.request_id, user)?;
        document(&self.0.answer_approval(by, &asked.target, asked.approves, &asked.comment).await?)
    }

    async fn list_slos(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_slos().await?)
    }

    async fn set_slo(&self, call: Request<SetSloRequest>) -> Result<Response<Document>, Status> {
        let user = named(call.get_ref().user.clone(), user_of(&call));
        let asked = call.into_inner();
        let (by, new) = (request(asked.request_id, user)?, parsed(asked.slo.as_deref())?);
        match (asked.job, new) {
            (None, new) => self.0.set_queue_slo(by, asked.queue, new).await?,
            (Some(name), None) => self.0.delete_job_slo(by, &asked.namespace, name).await?,
            (Some(_), Some(_)) => {
                return Err(ApiError::BadRequest("a job has its objectives in its file".to_owned()).into());
            }
        }
        document(&json!({ "changed": 1 }))
    }
}
