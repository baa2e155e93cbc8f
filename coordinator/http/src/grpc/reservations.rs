//! The gRPC adapter of `muster.api.v1.Reservations`. Times are texts, as on the command line.

use super::{document, named, user_of};
use muster_api::service::{Service, request};
use muster_model::queues::reservation::{NewReservation, ReservedTime};
use muster_model::time::Wall;
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_node::error::ApiError;
use muster_proto::api::reservations_server::{Reservations, ReservationsServer};
use muster_proto::api::{CreateReservationRequest, DeleteReservationRequest, Document, ListRequest};
use std::collections::BTreeMap;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

/// Maximum size of a request in bytes. The names of workers take the most space.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// The service.
pub struct ReservationCalls(Service);

impl ReservationCalls {
    /// Creates the service in a form that can be added to a server. The guard admits its calls.
    #[must_use]
    pub fn server(service: Service) -> ReservationsServer<Self> {
        ReservationsServer::new(Self(service))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    }
}

impl Reservations for ReservationCalls {
    async fn create(&self, call: Request<CreateReservationRequest>) -> Result<Response<Document>, Status> {
        let user = named(String::new(), user_of(&call));
        let asked = call.into_inner();
        let by = request(asked.request_id.clone(), user)?;
        let new = new_reservation(&asked)?;
        document(&self.0.create_reservation(by, asked.name, new).await?)
    }

    async fn list(&self, _: Request<ListRequest>) -> Result<Response<Document>, Status> {
        document(&self.0.list_reservations().await?)
    }

    async fn delete(&self, call: Request<DeleteReservationRequest>) -> Result<Response<Document>, Status> {
        let user = named(String::new(), user_of(&call));
        let DeleteReservationRequest { request_id, name } = call.into_inner();
        self.0.delete_reservation(request(request_id, user)?, name.clone()).await?;
        document(&serde_json::json!({ "deleted": name }))
    }
}

fn new_reservation(asked: &CreateReservationRequest) -> Result<NewReservation, ApiError> {
    let bad = ApiError::BadRequest;
    let at = |text: &str| parse_rfc3339(text).ok().map(|ms| ReservedTime::At(Wall(ms)));
    let after = |text: &str| Millis::parse(text).map(|ms| ReservedTime::After(ms.0));
    let example = "write a time as in 2027-01-09T08:00:00Z";
    let start = match asked.start.as_str() {
        "" | "now" => ReservedTime::After(0),
        text => at(text)
            .or_else(|| after(text).ok())
            .ok_or_else(|| bad(format!("invalid start {text:?}: {example}, or a duration as in 2h")))?,
    };
    let end = match (asked.end.as_str(), asked.duration.as_str()) {
        (end, duration) if end.is_empty() == duration.is_empty() => {
            return Err(bad("a reservation needs either an end or a duration".to_owned()));
        }
        ("", duration) => after(duration).map_err(|error| bad(error.to_string()))?,
        (end, _) => at(end).ok_or_else(|| bad(format!("invalid end {end:?}: {example}")))?,
    };
    let mut labels = BTreeMap::new();
    for text in &asked.labels {
        let pair = text.split_once('=');
        let (key, value) = pair.ok_or_else(|| bad(format!("invalid label {text:?}: write KEY=VALUE")))?;
        if labels.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(bad(format!("duplicate label {key:?}: a worker has to have all of the labels")));
        }
    }
    let workers = asked.workers.iter().cloned().collect();
    Ok(NewReservation {
        workers,
        labels,
        start,
        end,
        queue: asked.queue.clone(),
        reason: asked.reason.clone(),
    })
}
