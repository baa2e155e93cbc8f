//! Services, as the replicated state has them. Gateways count their requests themselves.

use crate::services::service_doc;
use muster_documents::services::service::ServiceDoc;
use muster_metrics::{Exposition, Kind};
use muster_model::time::Tick;
use muster_state::State;

pub fn write(all: &mut Exposition, state: &State, now: Tick) {
    let docs: Vec<ServiceDoc> =
        state.services().map(|(id, head)| service_doc(state, now, id, head, None)).collect();
    let mut each = |kind: Kind, name: &'static str, help: &str, value: fn(&ServiceDoc) -> u32| {
        let mut family = all.family(kind, name, help);
        for doc in &docs {
            family.count(&[("namespace", &*doc.namespace), ("service", &*doc.name)], u64::from(value(doc)));
        }
    };
    each(Kind::Gauge, "muster_service_replicas_ready", "Replicas that can take requests.", |doc| doc.ready);
    each(Kind::Gauge, "muster_service_replicas_wanted", "Replicas that the load needs.", |doc| doc.wanted);
    each(Kind::Gauge, "muster_service_revision", "The stable revision, or 0 if there is none.", |doc| {
        doc.revision.unwrap_or(0)
    });
    each(
        Kind::Gauge,
        "muster_service_captures_lost",
        "Captured requests that are on record as lost.",
        |doc| doc.capture.as_ref().map_or(0, |capture| u32::try_from(capture.lost).unwrap_or(u32::MAX)),
    );
    each(Kind::Gauge, "muster_service_rolling_out", "1 during a rollout, else 0.", |doc| {
        u32::from(doc.rollout.is_some())
    });
    each(
        Kind::Gauge,
        "muster_service_failing",
        "1 while no replica is ready after a failure, else 0.",
        |doc| u32::from(doc.state == "failing"),
    );
}
