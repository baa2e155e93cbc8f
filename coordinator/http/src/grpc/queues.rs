//! The gRPC adapters for queues and reservations.

use super::methods::{Grpc, by_token};
use muster_api::calls::Handle;
use muster_calls::queues::{CreateReservation, QueueUpdate, ReservationRequest};
use muster_model::queues::queue::QueueChange;
use muster_proto::api::*;
use serde_json::json;

impl queues_server::Queues for Grpc {
    methods! { |service|
        set(SetQueueRequest as it) => {
            let update = QueueUpdate {
                parent: it.parent,
                weight: it.weight,
                user_jobs: it.user_jobs,
                priorities: it.priorities,
                submitters: it.submitters,
                order: it.order,
                lease: it.lease,
                lease_max: it.lease_max,
                min_run: it.min_run,
                scale_first: it.scale_first,
                half_life: it.half_life,
                slice: it.slice,
                preemption: it.preemption,
                create: it.create,
                strict: it.strict,
                moves: it.moves,
                growth: it.growth,
                idle: it.idle,
                time: it.time,
                max_time: it.max_time,
                max_grace: it.max_grace,
                require: it.require,
                require_message: it.require_message,
                quota: Some(it.quota),
                borrow: Some(it.borrow),
                lend: Some(it.lend),
                user_limit: Some(it.user_limit),
            };
            service.set_queue(by_token(it.request_id)?, it.queue, &update, it.dry_run).await?
        },
        delete(DeleteQueueRequest as it) => {
            let change = QueueChange::Delete { queue: it.queue };
            service.change_queue(by_token(it.request_id)?, change, it.dry_run).await?
        },
    }
}

impl reservations_server::Reservations for Grpc {
    methods! { |service|
        list(ListRequest as _) => service.list_reservations().await?,
        create(CreateReservationRequest as it) => {
            let [start, end, duration, reason] = [it.start, it.end, it.duration, it.reason].map(Some);
            let (workers, labels) = (Some(it.workers), Some(it.labels));
            let body = ReservationRequest { workers, labels, start, end, duration, queue: it.queue, reason, evict: Some(it.evict) };
            service.handle(by_token(it.request_id)?, CreateReservation { name: it.name, body }).await?
        },
        delete(DeleteReservationRequest as it) => {
            service.delete_reservation(by_token(it.request_id)?, it.name.clone()).await?;
            json!({ "deleted": it.name })
        },
    }
}
