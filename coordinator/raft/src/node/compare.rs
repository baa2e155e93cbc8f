//! Compares the state of this member with those of the others, and acts on the decision. The rules are in
//! [`crate::comparison`]. Out of scope: when a comparison is proposed.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use muster_proto::raft as wire;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Node;
use super::status::{Member, Role};
use crate::comparison::decision::{Decision, Report, decide};
use crate::comparison::{Comparisons, Fingerprint, Migration, Verdict};
use crate::machine::Machine;
use crate::state_machine::NotReplaced;

/// How long a member that is asked may take to reach the entry.
const REACH_WITHIN: Duration = Duration::from_secs(1);
/// The others are asked again for this time, while no state has a majority and some have not answered.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);
/// After a migration, members that are still starting may have applied more than those that answer.
const STARTS_WITHIN: Duration = Duration::from_secs(10);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

impl<M: Machine> Node<M> {
    /// What the comparisons have shown about the state of this member.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.0.comparisons.borrow().verdict
    }

    /// Whether this member leads, and no other is known to contradict its state. Only then may it delete what
    /// its state does not need.
    #[must_use]
    pub fn leads_undisputed(&self) -> bool {
        self.0.status.borrow().role == Role::Leader && self.verdict() == Verdict::Agrees
    }

    /// Watches the verdict and the fingerprints.
    #[must_use]
    pub fn comparisons(&self) -> watch::Receiver<Comparisons> {
        self.0.comparisons.clone()
    }

    /// Handles the newest fingerprint whenever there is another one, until the member stops. A member whose
    /// disk fails meanwhile stops too.
    pub(super) async fn compare_states(self) {
        let mut comparisons = self.comparisons();
        let all_started = Instant::now() + STARTS_WITHIN;
        let mut last: Option<Fingerprint> = None;
        loop {
            let is_new = |known: &Comparisons| known.newest().is_some_and(|it| Some(it) != last.as_ref());
            let Ok(newest) = comparisons.wait_for(is_new).await.map(|known| known.newest().cloned()) else {
                return;
            };
            last = newest;
            let Some(fingerprint) = &last else { continue };
            let decision = self.decision(fingerprint, all_started).await;
            if let Err(error) = self.act(fingerprint, decision).await {
                tracing::error!(%error, "cannot change the state after a comparison; this member stops");
                let _ = self.0.raft.shutdown().await;
                return;
            }
        }
    }

    async fn act(&self, fingerprint: &Fingerprint, decision: Decision) -> io::Result<()> {
        let before = self.verdict();
        let verdict = match decision {
            Decision::Keep => Verdict::Agrees,
            Decision::Wait => return Ok(()),
            _ if before.is_in_doubt() => before,
            Decision::TakeFrom(_) => Verdict::Differs,
            Decision::NoMajority => Verdict::NoMajority,
        };
        let Some(state) = self.0.state_machine.upgrade() else { return Ok(()) };
        let judged = fingerprint.clone();
        if !tokio::task::spawn_blocking(move || state.applier().judge(&judged, verdict)).await?? {
            return Ok(());
        }
        let Fingerprint { index, digest, .. } = fingerprint;
        tracing::info!(index, %digest, verdict = %verdict.as_str(), "states compared");
        match decision {
            Decision::Keep if before == Verdict::Migrated => self.forget_log().await,
            Decision::NoMajority => tracing::error!(
                index,
                "members have different states, and no majority has the same one; nothing is repaired; see \
                 `muster cluster check`"
            ),
            Decision::TakeFrom(sources) => self.repair(&sources, verdict).await?,
            Decision::Keep | Decision::Wait => {}
        }
        Ok(())
    }

    async fn repair(&self, sources: &[u64], verdict: Verdict) -> io::Result<()> {
        let is_fault = verdict == Verdict::Differs;
        if is_fault {
            tracing::error!(
                "the state of this member differs from that of the majority; it answers no reads until it has \
                 taken theirs; please report this as a bug"
            );
            self.hand_over().await;
        }
        for source in sources.iter().filter_map(|id| self.member(*id)) {
            match self.replace_state(&source, is_fault).await {
                Ok(()) => {
                    tracing::info!(from = source.id, "state replaced");
                    self.forget_log().await;
                    break;
                }
                Err(NotReplaced::Unchanged(error)) => tracing::warn!(
                    from = source.id, %error,
                    "cannot take the state of another member; retrying after the next comparison"
                ),
                Err(NotReplaced::Broken(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Asks the other voters until the answers decide, or a newer comparison can.
    async fn decision(&self, fingerprint: &Fingerprint, all_started: Instant) -> Decision {
        let deadline = Instant::now() + ANSWERS_WITHIN;
        loop {
            let own = self.report(fingerprint.clone());
            let mut voters = self.0.status.borrow().members.clone();
            voters.retain(|member| member.voter);
            let asked = voters.iter().map(|voter| self.report_of(voter, &own));
            let reports: Vec<Report> = join_all(asked).await.into_iter().flatten().collect();
            let are_all_migrated = own.is_unconfirmed && reports.iter().all(|report| report.is_unconfirmed);
            let decision = match decide(&own, &reports, voters.len()) {
                Decision::TakeFrom(_)
                    if are_all_migrated && reports.len() < voters.len() && Instant::now() < all_started =>
                {
                    Decision::Wait
                }
                decision => decision,
            };
            let is_open = matches!(decision, Decision::Wait | Decision::NoMajority);
            if !is_open || reports.len() == voters.len() || Instant::now() >= deadline {
                return decision;
            }
            if self.0.comparisons.borrow().newest() != Some(fingerprint) {
                return Decision::Wait;
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    fn report(&self, fingerprint: Fingerprint) -> Report {
        let is_unconfirmed = self.verdict() == Verdict::Migrated;
        Report { member: self.0.config.member, fingerprint, is_unconfirmed }
    }

    /// `None` if the member does not answer, or has no fingerprint of that entry.
    async fn report_of(&self, member: &Member, own: &Report) -> Option<Report> {
        if member.id == own.member {
            return Some(own.clone());
        }
        let index = own.fingerprint.index;
        let asked = self.0.caller.fingerprint(member.id, &member.address, index).await;
        let reply = asked.inspect_err(|status| tracing::debug!(member.id, %status, "no fingerprint")).ok()?;
        let migration = reply.migration.map(|it| Migration { index: it.index, member: it.member });
        let fingerprint = Fingerprint { index, digest: reply.digest, migration };
        Some(Report { member: member.id, fingerprint, is_unconfirmed: reply.is_unconfirmed })
    }

    /// The answer to another member. `None` if this one lags behind, or got that entry in a snapshot.
    pub(crate) async fn fingerprint_at(&self, index: u64) -> Option<wire::FingerprintReply> {
        tokio::time::timeout(REACH_WITHIN, self.wait_applied(index)).await.ok()?.ok()?;
        let fingerprint = self.0.comparisons.borrow().at(index)?.clone();
        let Report { fingerprint, is_unconfirmed, .. } = self.report(fingerprint);
        let migration =
            fingerprint.migration.map(|it| wire::Migration { index: it.index, member: it.member });
        Some(wire::FingerprintReply { digest: fingerprint.digest, migration, is_unconfirmed })
    }
}
