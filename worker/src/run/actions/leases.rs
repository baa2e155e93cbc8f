//! Leases and timeouts of the running attempts, as this worker enforces them while it has no
//! leader.
//!
//! The shim gets one deadline for each attempt and enforces it even without this process. It is the
//! end of the attempt's lease, or of its timeout if that is earlier.

use super::stopping::StopOrder;
use super::{ActionRunner, Turn};
use crate::run::attempt::{Local, Phase};
use muster_host::clock::boot_ms;
use muster_model::jobs::attempt::Outcome;
use std::collections::{BTreeMap, BTreeSet};

impl ActionRunner {
    /// Extends the leases of all attempts. They count from `sent` (boot time, ms).
    pub(super) fn renew(&mut self, sent: u64, turn: &mut Turn) {
        self.flush(turn);
        let mut launched: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        let mut later = BTreeSet::new();
        for (token, local) in &mut self.attempts {
            let lease = local.more.lease_end(sent);
            match &mut local.phase {
                Phase::Preparing { deadline, .. } => *deadline = lease.max(*deadline),
                Phase::Launched => {
                    let deadline = local.shim_deadline(lease);
                    launched.entry(deadline).or_default().push(*token);
                    if deadline > local.renewed {
                        local.renewed = deadline;
                        later.insert(deadline);
                    }
                }
                Phase::Finishing { .. } | Phase::Over => {}
            }
        }
        for (deadline, except) in renewals(launched, &later) {
            self.shim.renew(deadline, except);
        }
    }

    /// The deadline of an attempt that starts now and whose lease ends at `lease` (boot time, ms).
    pub(super) fn first_deadline(&self, token: u64, lease: u64) -> u64 {
        self.attempts.get(&token).map_or(lease, |local| local.more.deadline(lease, Some(boot_ms())))
    }

    /// Stops the attempts whose timeout is over and that no leader has stopped.
    pub fn stop_overdue(&mut self, now: u64) {
        let is_due = |local: &Local| {
            let due = local.started.and_then(|started| local.more.overdue_at(started));
            let is_open =
                matches!(local.phase, Phase::Launched) && local.deadline.is_none() && local.waiting.is_none();
            is_open && !local.timed_out && due.is_some_and(|due| due <= now)
        };
        let due: Vec<u64> =
            self.attempts.iter().filter(|(_, local)| is_due(local)).map(|(token, _)| *token).collect();
        for token in due {
            let Some(local) = self.attempts.get_mut(&token) else { continue };
            local.timed_out = true;
            let signal = if local.kept.signal == 0 { libc::SIGTERM } else { local.kept.signal };
            // Without a leader, no save can be committed.
            let order = StopOrder {
                signal,
                grace_ms: local.more.grace_ms,
                deadline: None,
                wait_ms: None,
                save_until: None,
            };
            tracing::warn!(token, "the timeout of an attempt is over, and no leader has stopped it");
            self.stop(token, order, &mut Turn::default());
        }
    }
}

/// The requests that set these deadlines, each with the attempts that it does not concern. A
/// request concerns all other attempts and never shortens a deadline, so the earliest deadline
/// comes first. Deadlines that are not `later` than before need no request.
fn renewals(launched: BTreeMap<u64, Vec<u64>>, later: &BTreeSet<u64>) -> Vec<(u64, Vec<u64>)> {
    let (mut requests, mut shorter) = (Vec::new(), Vec::new());
    for (deadline, tokens) in launched {
        if later.contains(&deadline) {
            requests.push((deadline, shorter.clone()));
        }
        shorter.extend(tokens);
    }
    requests
}

/// The outcome to report. A program that exits with 0 after a stop is otherwise reported as
/// evicted, which would start it again.
pub(super) fn outcome_after_timeout(local: &Local, outcome: Outcome) -> Outcome {
    if local.timed_out && outcome == Outcome::Evicted { Outcome::Signal(libc::SIGTERM) } else { outcome }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::attempt::KeptMore;

    #[test]
    fn lease_renewal_never_extends_an_attempt_with_a_shorter_lease() {
        let launched = BTreeMap::from([(20, vec![1]), (70, vec![2, 3]), (610, vec![4])]);
        let all = BTreeSet::from([20, 70, 610]);
        assert_eq!(renewals(launched.clone(), &all), [(20, vec![]), (70, vec![1]), (610, vec![1, 2, 3])]);
        // The second deadline is that of a timeout and was sent before.
        assert_eq!(renewals(launched, &BTreeSet::from([20, 610])), [(20, vec![]), (610, vec![1, 2, 3])]);
    }

    #[test]
    fn lease_deadline_is_limited_by_the_timeout() {
        let more = KeptMore {
            lease_ms: 86_400_000,
            timeout_ms: Some(3_600_000),
            grace_ms: 10_000,
            ..KeptMore::default()
        };
        let lease = more.lease_end(1_000);
        assert_eq!(lease, 1_000 + 85_536_000);
        assert_eq!(more.deadline(lease, None), lease);
        // The stop begins 3 s after the timeout by a clock that is 1 % too fast, and takes 12 s.
        assert_eq!(more.overdue_at(2_000), Some(2_000 + 3_636_000 + 3_000));
        assert_eq!(more.deadline(lease, Some(2_000)), 3_660_000);
        assert_eq!(more.deadline(50_000, Some(2_000)), 50_000);
        // Records of older workers have no lease.
        assert_eq!(KeptMore::default().lease_end(1_000), 1_000 + 9_900);
    }
}
