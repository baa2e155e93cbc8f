//! Remembers when the certificates of the other members end. A member that has stopped cannot report it,
//! and an expired certificate is often the reason why it does not come back.

use super::standing;
use crate::forward::Forward;
use muster_proto::member::StandingReply;
use muster_proto::tls::ends_first;
use muster_raft::Role;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks. A certificate ends at a known time, so it need not be short.
const EVERY: Duration = Duration::from_secs(60);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The end of each member's certificate, in seconds since 1970. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct CertificateEnds(Arc<Mutex<BTreeMap<u64, u64>>>);

impl CertificateEnds {
    /// Records what a member has reported.
    pub fn note(&self, reply: &StandingReply) {
        if let Some(ends) = reply.certificate_ends {
            self.0.lock().insert(reply.member, ends);
        }
    }

    /// The last known end of the member's certificate.
    #[must_use]
    pub fn of(&self, member: u64) -> Option<u64> {
        self.0.lock().get(&member).copied()
    }
}

/// Asks the other members until this one stops. Does nothing without TLS.
pub async fn run(forward: Forward, ends: CertificateEnds) {
    let mut status = forward.node().status();
    let stopped = async { drop(status.wait_for(|status| status.role == Role::Stopped).await) };
    tokio::select! {
        () = stopped => {}
        () = ask(&forward, &ends) => {}
    }
}

async fn ask(forward: &Forward, ends: &CertificateEnds) {
    while ends_first().is_some() {
        let members = forward.node().status().borrow().members.clone();
        for member in members.iter().filter(|member| member.id != forward.member()) {
            if let Some(reply) = standing::ask(forward.peers(), member, ANSWER_WITHIN).await {
                ends.note(&reply);
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_end_of_a_member_is_remembered_until_it_has_a_new_one() {
        let ends = CertificateEnds::default();
        let told = |certificate_ends| {
            ends.note(&StandingReply { member: 2, certificate_ends, ..StandingReply::default() });
            ends.of(2)
        };
        assert_eq!(
            [told(None), told(Some(10)), told(None), told(Some(20))],
            [None, Some(10), Some(10), Some(20)]
        );
        assert_eq!(ends.of(3), None);
    }
}
