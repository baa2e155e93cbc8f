//! When the leases end that no leader renews any more, for `muster explain`: those on lost workers
//! and of replaced incarnations. The leader counts them with its own clock, see
//! `muster_leader::Leases`. This module finds out the same from the events of the cluster.

use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind};
use muster_model::time::{Stamp, Wall};
use std::collections::BTreeMap;

/// From when on the current leader counts leases that are not renewed.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseEnds {
    /// The last elected member, and the time of its election.
    elected: Option<(String, Stamp)>,
    /// When each member started.
    started: BTreeMap<String, Wall>,
}

impl LeaseEnds {
    /// Learns from the next event of the cluster.
    pub fn learn(&mut self, event: &ClusterEvent) {
        let subject = &event.what.subject;
        match event.what.kind {
            Kind::LeaderElected => self.elected = Some((subject.clone(), event.at)),
            // Only a leader can add events. So if the leader reports its own start, it was elected
            // right after that.
            Kind::MemberStarted => {
                let leads = self.elected.as_ref().filter(|(leader, _)| leader == subject);
                let at = leads.map_or(event.at.wall, |(_, elected)| elected.wall);
                self.started.insert(subject.clone(), at);
            }
            // The earlier members were those of another cluster.
            Kind::ClusterRestored => *self = Self::default(),
            _ => {}
        }
    }

    /// When a lease ends that the leader counts for `ms`, and that was not renewed since `since`.
    /// The leader of that time knows that it had not been renewed for `before_ms`, which later
    /// leaders do not.
    pub fn end(&self, since: Stamp, ms: u64, before_ms: u64) -> Stamp {
        let (from, left_ms) = match self.elected.as_ref().filter(|(_, at)| at.tick >= since.tick) {
            // The clock of the log stands still without a leader, for example between a restore and
            // the start of the member. A member that runs counts that time, too.
            Some((leader, elected)) => {
                let started = self.started.get(leader).copied().unwrap_or(elected.wall);
                let known_ms = elected.wall.0.saturating_sub(started.max(since.wall).0);
                let known_ms = u64::try_from(known_ms).unwrap_or_default();
                (*elected, ms.saturating_sub(known_ms.max(elected.tick.since(since.tick))))
            }
            None => (since, ms.saturating_sub(before_ms)),
        };
        let wall = from.wall.0.saturating_add(i64::try_from(left_ms).unwrap_or(i64::MAX));
        Stamp { wall: Wall(wall), tick: from.tick.plus(left_ms) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::cluster_event::Happened;
    use muster_model::time::Tick;

    fn stamp(wall: i64, tick: u64) -> Stamp {
        Stamp { wall: Wall(wall), tick: Tick(tick) }
    }

    fn after(events: &[(Kind, &str, Stamp)]) -> LeaseEnds {
        let mut ends = LeaseEnds::default();
        for (number, (kind, subject, at)) in (1..).zip(events) {
            let what = Happened::new(*kind, *subject, "");
            ends.learn(&ClusterEvent { number, at: *at, user: String::new(), what });
        }
        ends
    }

    #[test]
    fn lease_end_after_a_restore_counts_from_the_start_of_the_member() {
        let old = [(Kind::MemberStarted, "1", stamp(0, 0)), (Kind::LeaderElected, "1", stamp(0, 0))];
        let restored = stamp(500_000, 90_000);
        let start = stamp(900_000, 90_000);
        let new = [
            (Kind::ClusterRestored, "", restored),
            (Kind::LeaderElected, "1", start),
            (Kind::MemberStarted, "1", stamp(900_007, 90_007)),
        ];
        let ends = after(&[&old[..], &new].concat());
        assert_eq!(ends.end(restored, 61_100, 10_600), stamp(961_100, 151_100));
        // The member has not reported its start yet.
        let ends = after(&[&old[..], &new[..2]].concat());
        assert_eq!(ends.end(restored, 61_100, 10_600), stamp(961_100, 151_100));
    }

    #[test]
    fn lease_end_after_an_election_counts_from_when_the_leader_knew_of_the_loss() {
        let lost = stamp(100_000, 100_000);
        let elected = (Kind::LeaderElected, "2", stamp(130_000, 110_000));
        let ran = after(&[(Kind::MemberStarted, "2", stamp(5_000, 5_000)), elected]);
        assert_eq!(ran.end(lost, 61_100, 10_600).wall, Wall(161_100));
        let started = after(&[(Kind::MemberStarted, "2", stamp(125_000, 105_000)), elected]);
        assert_eq!(started.end(lost, 61_100, 10_600).wall, Wall(130_000 + 61_100 - 10_000));
        // The leader was elected before the loss.
        assert_eq!(ran.end(stamp(200_000, 200_000), 61_100, 10_600).wall, Wall(250_500));
    }
}
