//! Publishes the requests that a gateway has captured, for the user who has deployed the service. A gateway
//! can write only to the collections that revisions name.

use super::refused;
use crate::jobs::workdir::UploadError;
use crate::service::Service;
use bytes::Bytes;
use futures::StreamExt;
use muster_documents::services::gateway::CaptureLossDoc;
use muster_model::access::grants::Role;
use muster_model::access::owner::{Act, ObjectKind, decide};
use muster_model::artifacts::catalog::{CatalogChange, CollectionId};
use muster_model::command::{Command, Request};
use muster_model::services::capture_loss::CaptureLoss;
use muster_model::services::service::{ServiceChange, ServiceId};
use muster_node::error::ApiError;
use muster_proto::api::CaptureRequest;
use muster_state::State;

/// Maximum length of the cause of a loss, in characters.
const WHY_MAX: usize = 400;

/// The user of the newest revision that captures to this collection, if that user may still change it.
fn publisher(state: &State, id: &ServiceId, collection: &str) -> Result<String, ApiError> {
    let mut revisions = state.revisions(id).rev();
    let found =
        revisions.find(|(_, it)| it.spec.capture.as_ref().is_some_and(|it| it.collection == collection));
    let Some((number, revision)) = found else {
        let why = format!("service {:.80} does not capture to {collection:.80}", id.name);
        return Err(refused(why, "deploy it with `service.capture`".to_owned()));
    };
    let role = state.revision_job(id, number).and_then(|job| job.role).unwrap_or(Role::Submitter);
    let object = ObjectKind::Collection.of(&id.namespace, collection);
    match state.ownership(&object) {
        Some(held) if !decide(&revision.user, role, Act::Change, object.kind, &held) => {
            Err(refused(held.refusal(&object), "name another collection in `service.capture`".to_owned()))
        }
        _ => Ok(revision.user.clone()),
    }
}

impl Service {
    /// Puts the losses on the record of their services. A deleted service has none.
    pub(super) async fn record_lost_captures(&self, losses: Vec<CaptureLossDoc>) -> Result<(), ApiError> {
        for CaptureLossDoc { id: loss, namespace, name, count, why } in losses {
            let id = ServiceId { namespace, name };
            if self.forward.read(|state| state.service(&id).is_some()) {
                let why = why.chars().take(WHY_MAX).collect();
                let change = Box::new(ServiceChange::LoseCaptures(CaptureLoss { id: loss, count, why }));
                self.forward.one(Command::ChangeService { request: None, id, change }).await?;
            }
        }
        Ok(())
    }

    /// Makes a version of the lines. A repeated call makes no second one.
    ///
    /// # Errors
    /// The service may not publish there, the store fails, the catalog is full, or there is no leader.
    pub async fn gateway_capture(&self, sent: CaptureRequest) -> Result<(), ApiError> {
        let CaptureRequest { namespace, service, collection, lines } = sent;
        let (id, size) = (ServiceId { namespace, name: service }, lines.len() as u64);
        self.forward.catch_up().await?;
        let user = self.forward.read(|state| publisher(state, &id, &collection))?;
        self.store.check_owner().await?;
        let body = futures::stream::iter([Ok(Bytes::from(lines))]).boxed();
        let manifest = match self.store_artifact_file("requests.jsonl".to_owned(), body).await {
            Ok(manifest) => manifest,
            Err(UploadError::Store(error)) => return Err(error.into()),
            Err(error) => return Err(ApiError::BadRequest(error.to_string())),
        };
        let command = Command::ChangeCatalog {
            request: Request { id: format!("capture-{manifest}"), user },
            collection: CollectionId::new(&id.namespace, &collection),
            change: Box::new(CatalogChange::Put { manifest, size, alias: None }),
        };
        self.forward.one(command).await?;
        Ok(())
    }
}
