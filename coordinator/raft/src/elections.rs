//! Decides when a member starts an election. It replaces openraft's own election timer, which is
//! off.
//!
//! openraft uses one number as both the minimum election timeout and the timeout of a vote request,
//! and another as both the maximum election timeout and the leader's lease. A member replies to a
//! vote request after a disk sync. With a timeout of 350 ms, a cluster whose disks sync in 85 ms
//! could elect no leader, and a higher timeout would slow down every failover. Here the first
//! election timeout stays short, and a vote request may take nearly as long as the lease. After a
//! term without a leader, the next timeout is twice as long, so only clusters with slow disks wait
//! longer.
//!
//! openraft decides which candidate wins and runs the pre-vote.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, Raft};

use crate::machine::Answer;
use crate::types::Types;

/// Interval between checks of the election timeout.
const LOOK: Duration = Duration::from_millis(20);
/// A check that is later than this shows that the member stood still. Heartbeats may wait unread in its
/// sockets, so it gives them the same time, once, before it looks.
const STOOD_STILL: Duration = Duration::from_millis(200);
/// The timeout doubles three times at most, to eight times the first one.
const DOUBLINGS_MAX: u64 = 3;

/// Election timeouts. Each one is drawn from a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// After the last message of a leader.
    pub first: (Duration, Duration),
    /// After a failed election, and after a start.
    pub again: (Duration, Duration),
}

/// What a member knows about the current term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Known {
    term: u64,
    /// A leader was elected in this term.
    led: bool,
    /// The member has received no message of this term since its start.
    old: bool,
    /// This member is the only voter.
    alone: bool,
}

/// The current election timeout. It is drawn once for each [`Known`].
#[derive(Debug, Default)]
struct Patience {
    known: Option<Known>,
    wait: Duration,
    /// The last term with a leader.
    led: u64,
}

impl Patience {
    fn wait(&mut self, known: Known, timing: &Timing, draw: &impl Fn(u64) -> u64) -> Duration {
        if self.known == Some(known) {
            return self.wait;
        }
        if known.led || self.known.is_none() {
            self.led = known.term;
        }
        self.known = Some(known);
        let failed = known.term - self.led.min(known.term);
        self.wait = if known.led && known.alone {
            Duration::ZERO
        } else if known.led && !known.old && known.term > 0 {
            between(timing.first, draw)
        } else {
            between(timing.again, draw) * (1 << failed.saturating_sub(1).min(DOUBLINGS_MAX))
        };
        self.wait
    }
}

fn between((least, most): (Duration, Duration), draw: &impl Fn(u64) -> u64) -> Duration {
    let millis = u64::try_from(most.saturating_sub(least).as_millis()).unwrap_or(u64::MAX);
    least + Duration::from_millis(draw(millis.max(1)))
}

/// Starts elections for `raft` when the timeout expires, until `raft` stops. `draw` returns a
/// random number below its argument.
pub async fn run<A: Answer, R: AsyncRuntime, S>(
    raft: Raft<Types<A, R>, S>,
    timing: Timing,
    draw: impl Fn(u64) -> u64 + Send + Sync,
) where
    S: openraft::storage::RaftStateMachine<Types<A, R>>,
{
    let began = Types::<A, R>::now();
    let mut patience = Patience::default();
    let mut asked = None;
    loop {
        let due = Types::<A, R>::now() + LOOK;
        Types::<A, R>::sleep(LOOK).await;
        if Types::<A, R>::now() > due + STOOD_STILL {
            Types::<A, R>::sleep(STOOD_STILL).await;
        }
        let read = raft.with_raft_state(|state| {
            let vote = state.vote_ref();
            (vote.leader_id.term, vote.committed, state.vote_last_modified())
        });
        let Ok((term, led, heard)) = read.await else { return };
        let (votes, alone) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
            (voters.contains(&metrics.id) && !metrics.state.is_leader(), voters.len() == 1)
        };
        let known = Known { term, led, old: heard.is_none(), alone };
        let wait = patience.wait(known, &timing, &draw);
        let now = Types::<A, R>::now();
        if !votes
            || now < heard.unwrap_or(began) + wait
            || asked.is_some_and(|(of, until)| of == known && now < until)
        {
            continue;
        }
        // A rejected pre-vote does not change the term. The member asks again after a pause.
        asked = Some((known, now + between((timing.again.0 / 2, timing.again.0), &draw)));
        if raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: Timing = Timing {
        first: (Duration::from_millis(1_100), Duration::from_millis(1_500)),
        again: (Duration::from_millis(400), Duration::from_millis(800)),
    };

    #[test]
    fn election_timeout_doubles_after_a_term_without_a_leader() {
        let mut patience = Patience::default();
        let mut wait = |term, led, old, alone| {
            let known = Known { term, led, old, alone };
            u64::try_from(patience.wait(known, &TIMING, &|_| 100).as_millis()).expect("small")
        };
        // The member starts in a term that may have a leader, receives its messages, and loses it.
        assert_eq!(wait(7, true, true, false), 500);
        assert_eq!(wait(7, true, false, false), 1_200);
        let elections: Vec<u64> = (8..14).map(|term| wait(term, false, false, false)).collect();
        assert_eq!(elections, [500, 1_000, 2_000, 4_000, 4_000, 4_000]);
        assert_eq!(wait(14, true, false, false), 1_200);
        assert_eq!(wait(15, false, false, false), 500);
        // No other member could lead.
        assert_eq!(wait(16, true, false, true), 0);
    }

    #[test]
    fn election_timeout_is_drawn_once_for_each_state() {
        let mut patience = Patience::default();
        let known = Known { term: 3, led: true, old: false, alone: false };
        let first = patience.wait(known, &TIMING, &|_| 10);
        assert_eq!(patience.wait(known, &TIMING, &|_| 20), first);
        assert_ne!(patience.wait(Known { term: 4, ..known }, &TIMING, &|_| 20), first);
    }
}
