//! Adds each time without a majority to the events of the cluster, as soon as a leader exists again.
//!
//! Each member notes when it last knew a leader with a majority, also on disk, because all members may
//! have been stopped or killed. The next leader uses its own note. That note is never old: a member that
//! was away for long needs the entries of the others before it can be elected, and thereby a leader.

use super::record::cluster_event;
use crate::core_machine::CoreMachine;
use crate::forward::Forward;
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::values::rfc3339::rfc3339;
use muster_raft::{Node, Role};
use muster_storage::util::clock::{boot_ms, wall_ms};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Interval between two looks.
const LOOK: Duration = Duration::from_millis(500);
/// A leader is there if its last message is younger than this. Longer than an election timeout.
const HEARD_WITHIN: Duration = Duration::from_secs(2);
/// Shorter times are elections, and restarts of a single member.
const SHORTEST_MS: i64 = 5_000;
/// The note on disk: the time in ms since 1970, as text.
const NOTE: &str = "led-until";
/// Interval between two notes on disk, ms. They are not synced. After a restart of all members, the event
/// begins up to this time too early.
const NOTE_EVERY_MS: i64 = 1_000;

/// A moment on both clocks of this member, ms. The boot clock measures and the wall clock is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Moment {
    wall: i64,
    boot: i64,
}

impl Moment {
    fn now() -> Self {
        Self { wall: wall_ms(), boot: i64::try_from(boot_ms()).unwrap_or(i64::MAX) }
    }

    /// The moment with this wall time, which an earlier process has noted.
    fn noted(self, wall: i64) -> Self {
        Self { wall, boot: self.boot.saturating_sub(self.wall.saturating_sub(wall)) }
    }

    fn before(self, ago: Duration) -> Self {
        let ms = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
        Self { wall: self.wall.saturating_sub(ms), boot: self.boot.saturating_sub(ms) }
    }
}

/// The event if no leader was known between these moments. `None` if that was short.
fn missing(last: Moment, now: Moment) -> Option<Happened> {
    let ms = now.boot.saturating_sub(last.boot);
    let from = now.wall.saturating_sub(ms);
    (ms >= SHORTEST_MS).then(|| Happened::new(Kind::NoMajority, rfc3339(from), rfc3339(now.wall)))
}

/// Watches the leadership until the member stops. `dir`: its data directory.
pub async fn run(forward: Forward, dir: PathBuf) {
    let mut status = forward.node().status();
    let stopped = async { drop(status.wait_for(|status| status.role == Role::Stopped).await) };
    let note = dir.join(NOTE);
    tokio::select! {
        () = stopped => {}
        () = look(&forward, &note) => {}
    }
}

async fn look(forward: &Forward, note: &Path) {
    let noted = tokio::fs::read_to_string(note).await.ok();
    let noted = noted.and_then(|text| text.trim().parse::<i64>().ok());
    let mut last: Option<Moment> = noted.map(|wall| Moment::now().noted(wall));
    let mut noted_at = i64::MIN;
    let mut writing = muster_proto::tasks::spawn(async {});
    let began = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(LOOK).await;
        let is_ready = forward.leadership().borrow().is_ready;
        // A restarted member remembers its leader, and counts the silence from its own start.
        let heard = led(forward.node(), is_ready).filter(|ago| *ago < began.elapsed());
        let Some(heard) = heard else { continue };
        let now = Moment::now();
        let found = last.and_then(|last| Some((last.wall, missing(last, now)?)));
        if is_ready && let Some((since, event)) = found {
            tracing::warn!(from = %event.subject, to = %event.detail, "the cluster had no majority");
            let id = format!("no-majority-{}-{since}", forward.member());

            // A failure means that this member does not lead any more. The next look tries again.
            if forward.propose_here(vec![cluster_event(id, event)]).await.is_err() {
                continue;
            }
        }
        let known = now.before(heard);
        last = Some(known);
        // A disk that hangs must not delay the next look.
        if now.boot.saturating_sub(noted_at) >= NOTE_EVERY_MS && writing.is_finished() {
            noted_at = now.boot;
            let (note, text) = (note.to_owned(), known.wall.to_string());
            writing = muster_proto::tasks::spawn(async move { drop(tokio::fs::write(note, text).await) });
        }
    }
}

/// How long ago this member knew a leader with a majority. `None` if that is too long ago.
fn led(node: &Node<CoreMachine>, is_ready: bool) -> Option<Duration> {
    let status = node.status().borrow().clone();
    if status.role == Role::Leader {
        let peers = node.peers().unwrap_or_default();
        let voters = peers.iter().filter(|peer| peer.voter).count();
        let alive = peers.iter().filter(|peer| peer.voter && peer.alive).count();
        return (is_ready && alive > voters / 2).then_some(Duration::ZERO);
    }
    let silence = node.silence();
    (status.leader.is_some() && silence < HEARD_WITHIN).then_some(silence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_majority_is_an_event_unless_it_was_an_election() {
        let last = Moment { wall: 1_000, boot: 500 };
        let at = |ms| Moment { wall: 1_000 + ms, boot: 500 + ms };
        assert_eq!(missing(last, at(SHORTEST_MS - 1)), None);
        let event = missing(last, at(155_000)).expect("an event");
        let times = (event.subject.as_str(), event.detail.as_str());
        assert_eq!(times, ("1970-01-01T00:00:01.000Z", "1970-01-01T00:02:36.000Z"));
        // A wall clock that was corrected meanwhile does not change the duration.
        assert_eq!(missing(last, Moment { wall: 9_000_000, boot: 600 }), None);
    }

    #[test]
    fn missing_majority_is_measured_across_a_restart_of_the_machine() {
        let now = Moment { wall: 100_000, boot: 20_000 };
        let event = missing(now.noted(40_000), now).expect("an event");
        assert_eq!(event.subject, "1970-01-01T00:00:40.000Z");
    }
}
