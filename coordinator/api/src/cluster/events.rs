//! What happened to the cluster, for `muster events` and `/v1/events`.

use crate::service::Service;
use crate::views::time;
use muster_documents::{EventDoc, EventsDoc};
use muster_model::cluster_event::ClusterEvent;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_node::stale;
use muster_state::State;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of events in an answer.
pub const EVENTS_PAGE_MAX: usize = 1_000;
/// Maximum time to wait for an event.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Pause between two looks for a new event, because a busy cluster has thousands of entries a
/// second.
const PAUSE: Duration = Duration::from_millis(100);

/// Which events are listed.
#[derive(Debug, Clone, Copy, Default)]
pub struct EventFilter {
    /// Only events with higher numbers, from the oldest one on. `None` for the newest events.
    pub after: Option<u64>,
    /// Only events at or after this time, ms since 1970.
    pub since_ms: Option<i64>,
    /// Maximum number of events.
    pub limit: usize,
}

pub(crate) fn event_doc(event: &ClusterEvent) -> EventDoc {
    EventDoc {
        number: event.number,
        time: time(event.at),
        kind: event.what.kind.as_str().to_owned(),
        subject: event.what.subject.clone(),
        user: event.user.clone(),
        detail: event.what.detail.clone(),
        text: event.text(),
    }
}

impl Service {
    /// `muster events`, oldest first. If there is no event, waits up to `wait` for one.
    ///
    /// # Errors
    /// There is no leader, or the history cannot be read.
    pub async fn events(&self, filter: EventFilter, wait: Duration) -> Result<EventsDoc, ApiError> {
        let until = Instant::now() + wait.min(WAIT_MAX);
        loop {
            self.forward.catch_up().await?;
            let last = self.forward.read(State::last_event);
            // The rows are written shortly after the state has changed.
            self.forward.catch_up().await?;
            let events = self.read_events(filter, last).await?;
            // Without a leader, nothing new will come.
            if !events.is_empty() || Instant::now() >= until || stale::current().is_some() {
                return Ok(EventsDoc { events, last });
            }
            self.newer_event(last, until).await;
        }
    }

    async fn read_events(&self, filter: EventFilter, last: u64) -> Result<Vec<EventDoc>, ApiError> {
        let limit = filter.limit.clamp(1, EVENTS_PAGE_MAX);
        let newest = last.saturating_sub(u64::try_from(limit).unwrap_or(u64::MAX));
        let first = filter.after.unwrap_or(newest).saturating_add(1);
        let history = self.history.clone();
        let read = on_thread(move || {
            let mut events = Vec::new();
            history.visit_events(first, &mut |event| {
                if filter.since_ms.is_none_or(|since| event.at.wall.0 >= since) {
                    events.push(event_doc(&event));
                }
                events.len() < limit
            })?;
            Ok::<_, std::io::Error>(events)
        });
        Ok(read.await??)
    }

    /// Waits until there is an event after `last`, or until the deadline.
    async fn newer_event(&self, last: u64, until: Instant) {
        let mut applied = self.forward.node().applied();
        while self.forward.read(State::last_event) <= last && Instant::now() < until {
            let _ = timeout_at(until, applied.changed()).await;
            tokio::time::sleep(PAUSE).await;
        }
    }
}
