//! When a worker gives up a session in which no lease is renewed. Another member helps only if this one is cut
//! off. All members have the same slow leader, and a registration would add to its load.

use muster_model::workers::lease::{FAILOVER_P99_MS, LEASE_DEFAULT_MS, RENEW_MS};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time without a sign of a live leader. After it, the member is assumed to have lost its leader, and
/// another one is tried. The value allows for one renewal and one election.
pub const UNHEARD: Duration = Duration::from_millis(RENEW_MS + FAILOVER_P99_MS);
/// Maximum time without a renewal, whatever the member says. If it is wrong, half a default lease is left.
const UNRENEWED: Duration = Duration::from_millis(LEASE_DEFAULT_MS / 2);

/// The last signs of the leader in a session.
#[derive(Debug)]
pub struct SessionSilence {
    renewed: Instant,
    leader_lived: Instant,
}

impl SessionSilence {
    /// The session has opened, or a lease was renewed.
    pub fn since(now: Instant) -> Self {
        Self { renewed: now, leader_lived: now }
    }

    pub fn on_leader_lives(&mut self, now: Instant) {
        self.leader_lived = now;
    }

    pub fn limit(&self) -> Instant {
        (self.leader_lived + UNHEARD).min(self.renewed + UNRENEWED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_is_kept_while_its_member_has_a_live_leader() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut silence = SessionSilence::since(start);
        assert_eq!(silence.limit(), at(6));
        silence.on_leader_lives(at(4));
        assert_eq!(silence.limit(), at(10));
        silence.on_leader_lives(at(28));
        assert_eq!(silence.limit(), at(30));
    }
}
