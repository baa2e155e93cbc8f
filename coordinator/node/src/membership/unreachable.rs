//! Logs once, on the leader, that a member does not respond, and once that it responds again.

use crate::core_machine::CoreMachine;
use muster_raft::{Member, Node, Role};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Time without acknowledgements after which a member is reported. A restart takes less time.
const ABSENT: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_secs(1);

/// A change to report.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    Unreachable(Member, Duration),
    Returned(Member, Duration),
}

/// For each member, the time of its last acknowledgement, and whether its absence was reported.
#[derive(Debug, Default)]
struct Absences(BTreeMap<u64, (Instant, bool)>);

impl Absences {
    /// Returns the changes since the last check. A member without a duration has not responded
    /// since the leader was elected.
    fn look(&mut self, now: Instant, silences: Vec<(Member, Option<Duration>)>) -> Vec<Change> {
        let mut changes = Vec::new();
        self.0.retain(|id, _| silences.iter().any(|(member, _)| member.id == *id));
        for (member, silent) in silences {
            let heard = silent.and_then(|silent| now.checked_sub(silent));
            let (since, reported) = self.0.entry(member.id).or_insert((heard.unwrap_or(now), false));
            let absent = now.duration_since(*since);
            match heard {
                // `now` and the durations come from two separate clock reads. A slightly later time
                // is still the same acknowledgement.
                Some(heard) if heard > *since + LOOK / 2 => {
                    if std::mem::take(reported) {
                        changes.push(Change::Returned(member, heard.duration_since(*since)));
                    }
                    *since = heard;
                }
                _ if absent >= ABSENT && !*reported => {
                    *reported = true;
                    changes.push(Change::Unreachable(member, absent));
                }
                _ => {}
            }
        }
        changes
    }
}

/// Checks the other members while this member leads, until it stops.
pub async fn run(node: Node<CoreMachine>) {
    let mut absences = Absences::default();
    while node.status().borrow().role != Role::Stopped {
        tokio::time::sleep(LOOK).await;
        let Some(silences) = node.silences() else {
            absences = Absences::default();
            continue;
        };
        for change in absences.look(Instant::now(), silences) {
            match change {
                Change::Unreachable(Member { id, address, .. }, silent) => tracing::warn!(
                    address,
                    "member {id} has not answered for {} s; check it, and see `muster cluster status` for \
                    the others",
                    silent.as_secs()
                ),
                Change::Returned(Member { id, address, .. }, silent) => {
                    tracing::info!(
                        address,
                        "member {id} answers again, after at least {} s",
                        silent.as_secs()
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_member_is_reported_once_and_again_on_return() {
        let member = |id| Member { id, address: format!("m{id}"), voter: true };
        let start = Instant::now() + Duration::from_secs(1_000);
        let mut absences = Absences::default();
        // Member 2 responds at every check. Member 3 last responded at the first one. Member 4 has
        // never responded.
        let mut look = |seconds: u64, third: u64| {
            let second = Duration::from_secs;
            let silences = vec![
                (member(2), Some(Duration::from_millis(100))),
                (member(3), Some(second(seconds - third))),
                (member(4), None),
            ];
            absences.look(start + second(seconds), silences)
        };
        assert_eq!(look(0, 0), []);
        assert_eq!(look(9, 0), []);
        let both = [3, 4].map(|id| Change::Unreachable(member(id), ABSENT));
        assert_eq!(look(10, 0), both);
        assert_eq!(look(40, 0), []);
        assert_eq!(look(41, 41), [Change::Returned(member(3), Duration::from_secs(41))]);
        assert_eq!(look(45, 41), []);
        assert_eq!(look(51, 41), [Change::Unreachable(member(3), ABSENT)]);
    }
}
