//! `/v1/cluster`, `/v1/queues` and `/v1/reservations`: the members, the queues, and reserved workers.

mod event_stream;
pub(super) mod events;
pub(super) mod health;
pub(super) mod metrics;

use super::artifacts::transfer::live;
use super::doc::Doc;
use super::openapi::Api;
use super::operation::Operation;
use super::problem::Problem;
use axum::extract::State;
use axum::response::Response;
use muster_api::service::Service;
use muster_documents::{ClusterDoc, QueuesDoc, ReservationsDoc};

pub(super) fn routes(api: Api) -> Api {
    let cluster = "Members of the cluster, with the leader and the last applied log entry of each.\nAlso \
        works without a leader.";
    let queues = "Queues by name, with the number of tasks in each state.";
    let reservations = "Reservations of operators, of drains with a deadline, and of waiting tasks.";
    api.get(
        "/v1/cluster",
        get_cluster,
        Operation::new("cluster", "getCluster", cluster).answers::<ClusterDoc>("The members"),
    )
    .get(
        "/v1/queues",
        list_queues,
        Operation::new("cluster", "listQueues", queues).answers::<QueuesDoc>("The queues"),
    )
    .get(
        "/v1/reservations",
        list_reservations,
        Operation::new("cluster", "listReservations", reservations)
            .answers::<ReservationsDoc>("The reservations"),
    )
}

async fn get_cluster(State(service): State<Service>) -> Response {
    live(Doc(service.cluster().await))
}

async fn list_queues(State(service): State<Service>) -> Result<Doc<QueuesDoc>, Problem> {
    Ok(Doc(service.list_queues().await?))
}

async fn list_reservations(State(service): State<Service>) -> Result<Doc<ReservationsDoc>, Problem> {
    Ok(Doc(service.list_reservations().await?))
}
