//! What the leader does while the store fills: it counts what would free most, so that a list of faults never waits
//! for that, and adds the begin and the end to the events. Out of scope: the verdict (`store::room` in `node`).

use crate::access::visible::sees_job;
use crate::service::Service;
use muster_documents::{StoreContentDoc, StoreGainDoc, StoreRoomDoc};
use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind, Happened};
use muster_model::ids::JobId;
use muster_model::sort::Order;
use muster_node::error::ApiError;
use muster_node::membership::record::{cluster_event, fold_events};
use muster_node::store::room::{RoomVerdict, TRENDS, Written};
use muster_node::store::usage::{self, Usage};
use muster_proto::member::StandingReply;
use muster_security::access::call;
use muster_state::State;
use std::time::{Duration, Instant, SystemTime};

/// Interval between looks at the verdict.
const LOOK: Duration = Duration::from_secs(1);
/// The ages of the prunes that are tried, in days. The first is the shortest that a prune accepts.
const AGES: [u32; 3] = [14, 30, 90];
/// The jobs that are kept of a count, so that a caller who sees few of them still finds some.
const JOBS_MAX: usize = 20;

/// Counts the store while it fills and this member leads.
pub(crate) async fn keep_counted(service: Service) {
    let room = service.store.room();
    loop {
        tokio::time::sleep(LOOK).await;
        if !service.forward.node().leads_undisputed() || !room.needs_count() {
            continue;
        }
        let begun = Instant::now();
        let mut written = Written::default();
        let content = Box::pin(count(&service, &mut written)).await;
        if let Err(error) = &content {
            tracing::warn!(%error, "cannot count what takes the space in the store; retrying");
        }
        room.record_count(content.ok(), written, begun);
    }
}

async fn count(service: &Service, written: &mut Written) -> Result<StoreContentDoc, ApiError> {
    let now = SystemTime::now();
    let counting = usage::count(&service.forward, &service.store, JOBS_MAX, |object| {
        for (trend, bytes) in TRENDS.iter().zip(written.iter_mut()) {
            if object.modified + trend.window >= now {
                *bytes += object.size;
            }
        }
    });
    let Usage { mut kinds, jobs, .. } = counting.await?;
    kinds.order_by_key(|kind| u64::MAX - kind.size);
    let mut prunes: Vec<StoreGainDoc> = Vec::new();
    for older_than_days in AGES {
        let age = Duration::from_hours(24) * older_than_days;
        let size = service.prune_store(age, true).await?.kinds.iter().map(|kind| kind.size).sum();
        if size == 0 {
            break;
        }
        // Of two prunes with the same gain, the more careful one is enough.
        prunes.retain(|younger| younger.size > size);
        prunes.insert(0, StoreGainDoc { older_than_days, size });
    }
    Ok(StoreContentDoc { kinds, jobs, prunes })
}

/// Adds the begin and the end of the fault to the events while this member leads.
pub(crate) async fn keep_listed(service: Service) {
    // The list is only read after an election and after a change, because it is long.
    let mut listed = None;
    loop {
        tokio::time::sleep(LOOK).await;
        let verdict = service.store.room().verdict();
        // A member that cannot reach the store knows nothing about its room.
        let outages = service.store.outages();
        let is_known = outages.is_known() && outages.current().is_none_or(|outage| outage.is_full);
        let leads = service.forward.leadership().borrow().is_ready;
        if !leads || !is_known {
            listed = None;
        } else if listed != Some(verdict) && service.forward.read(|state| state.rules().results_are_kept()) {
            match list(&service, verdict).await {
                Ok(()) => listed = Some(verdict),
                Err(error) => tracing::debug!(%error, "cannot add the room of the store to the events yet"),
            }
        }
    }
}

/// What the events say about the room of the store.
#[derive(Default)]
struct ListedRoom {
    fills: bool,
    last_event: u64,
}

impl ListedRoom {
    fn add(&mut self, event: &ClusterEvent) {
        self.last_event = event.number;
        if matches!(event.what.kind, Kind::StoreFills | Kind::StoreHasRoom) {
            self.fills = event.what.kind == Kind::StoreFills;
        }
    }
}

async fn list(service: &Service, verdict: RoomVerdict) -> Result<(), ApiError> {
    let listed = fold_events(&service.forward, ListedRoom::default(), ListedRoom::add).await?;
    let room = service.store.room();
    let event = match (verdict, listed.fills) {
        (RoomVerdict::Fills, false) => {
            let figures = room.document().map(|doc| doc.figures()).unwrap_or_default();
            tracing::warn!(
                figures,
                "the store is filling up; `muster cluster check` says what would free most"
            );
            Happened::new(Kind::StoreFills, "", figures)
        }
        (RoomVerdict::Enough, true) => Happened::new(Kind::StoreHasRoom, "", ""),
        _ => return Ok(()),
    };
    let id = format!("store-room-{}", listed.last_event);
    service.forward.propose(vec![cluster_event(id, event)]).await.map(drop)
}

/// The verdict of the leader with this standing, without the jobs that the caller may not see.
pub(crate) fn for_caller(state: &State, leader: &StandingReply) -> Option<StoreRoomDoc> {
    if leader.store_room.is_empty() {
        return None;
    }
    // The fault holds even if its details cannot be read.
    let mut doc: StoreRoomDoc = serde_json::from_str(&leader.store_room).unwrap_or_default();
    if let Some(content) = &mut doc.content {
        content.jobs.retain(|row| {
            let job = JobId(row.job);
            let is_removed = state.namespace_of_id(job).is_none();
            call::sees_all()
                || sees_job(state, job)
                || (is_removed && row.namespace.as_deref().is_some_and(call::sees))
        });
    }
    Some(doc)
}
