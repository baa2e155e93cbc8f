//! The events of the cluster and of jobs as one stream. All members give the same numbers to the same
//! events, so a stream can continue on any member.

use super::events::event_doc;
use crate::service::Service;
use muster_documents::{EventDoc, JobEventDoc};
use muster_model::automation::notify::{JOB_EVENTS_MAX, JobEvent};
use muster_model::cluster_event::{ClusterEvent, EVENTS_MAX};
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_security::access::call;
use muster_state::State;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of events of each kind that are read at once.
const PAGE: usize = 500;
/// Pause between two looks for new events, because a busy cluster has thousands of entries a second.
const PAUSE: Duration = Duration::from_millis(100);

/// The numbers of the last event of the cluster and of the last event of a job that a client has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    cluster: u64,
    jobs: u64,
}

impl Position {
    fn newest(state: &State) -> Self {
        Self { cluster: state.last_event(), jobs: state.notifications().head().last_event }
    }

    fn parse(text: &str) -> Option<Self> {
        let (cluster, jobs) = text.split_once('-').or((text == "0").then_some(("0", "0")))?;
        Some(Self { cluster: cluster.parse().ok()?, jobs: jobs.parse().ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.cluster, self.jobs)
    }
}

/// An item of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Streamed {
    Cluster(EventDoc),
    Job(JobEventDoc),
    /// Events after the position of the client are no longer kept.
    Gap,
}

impl Service {
    /// The position that a client has sent, or the newest one.
    ///
    /// # Errors
    /// The text is not a position, or there is no leader.
    pub async fn event_position(&self, text: Option<&str>) -> Result<Position, ApiError> {
        self.forward.catch_up().await?;
        let Some(text) = text else { return Ok(self.forward.read(Position::newest)) };
        Position::parse(text).ok_or_else(|| {
            ApiError::BadRequest(format!(
                "{text:?} is not the ID of an event, such as 12-40; 0 is the beginning"
            ))
        })
    }

    /// The next events that the caller may see, each with the position after it. Waits up to `wait` for any,
    /// and moves `at` behind all that were read.
    ///
    /// # Errors
    /// There is no leader, or the history cannot be read.
    pub async fn events_after(
        &self,
        at: &mut Position,
        wait: Duration,
    ) -> Result<Vec<(Position, Streamed)>, ApiError> {
        let (until, mut applied) = (Instant::now() + wait, self.forward.node().applied());
        while self.forward.read(Position::newest) == *at {
            if Instant::now() >= until || timeout_at(until, applied.changed()).await.is_err() {
                // A member without a majority must not look like an idle cluster.
                self.forward.catch_up().await?;
                return Ok(Vec::new());
            }
            tokio::time::sleep(PAUSE).await;
        }
        let newest = self.forward.read_stored(Position::newest).await?;
        // A cluster that was restored from a backup has lower numbers than its clients.
        let kept = Position {
            cluster: at.cluster.clamp(newest.cluster.saturating_sub(EVENTS_MAX), newest.cluster),
            jobs: at.jobs.clamp(newest.jobs.saturating_sub(JOB_EVENTS_MAX), newest.jobs),
        };
        if std::mem::replace(at, kept) != kept {
            return Ok(vec![(kept, Streamed::Gap)]);
        }
        let history = self.history.clone();
        let read = on_thread(move || {
            let (mut cluster, mut jobs): (Vec<ClusterEvent>, Vec<JobEvent>) = (Vec::new(), Vec::new());
            history.visit_events(kept.cluster + 1, &mut |event| {
                cluster.extend(Some(event).filter(|event| event.number <= newest.cluster));
                cluster.len() < PAGE
            })?;
            history.visit_job_events(kept.jobs + 1, &mut |event| {
                jobs.extend(Some(event).filter(|event| event.number <= newest.jobs));
                jobs.len() < PAGE
            })?;
            Ok::<_, std::io::Error>((cluster, jobs))
        });
        let (cluster, jobs) = read.await??;
        if cluster.is_empty() && jobs.is_empty() {
            *at = newest;
            return Ok(vec![(newest, Streamed::Gap)]);
        }
        // No list is exhausted within one page, so the events stay in the order of their times.
        let (mut cluster, mut jobs) = (cluster.iter().peekable(), jobs.iter().peekable());
        let mut found = Vec::new();
        self.forward.read(|state| {
            for _ in 0..PAGE {
                let next_job = jobs.peek().map(|event| event.at.tick);
                if let Some(event) =
                    cluster.next_if(|event| next_job.is_none_or(|tick| event.at.tick <= tick))
                {
                    at.cluster = event.number;
                    found.extend(call::sees_all().then(|| (*at, Streamed::Cluster(event_doc(event)))));
                } else if let Some(event) = jobs.next() {
                    at.jobs = event.number;
                    let is_seen = state.namespace_of_event(event).map_or_else(call::sees_all, call::sees);
                    found.extend(is_seen.then(|| (*at, Streamed::Job(event.into()))));
                }
            }
        });
        Ok(found)
    }
}
