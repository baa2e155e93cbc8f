//! Large gangs are served in rounds. Each start instruction lists all ranks, and each log entry with a report
//! stores all ranks again. Without rounds, that work would delay the renewals of all leases.

use crate::attempts::state_of;
use crate::io::SessionId;
use crate::step::Leader;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::gang::SMALL_MAX;
use muster_model::workers::instruction::{GangOrder, Instruction};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Minimum time between two rounds, ms.
pub(crate) const ROUND_MS: u64 = 100;
/// Number of hosts in all start instructions of a round. With IPv4 addresses that is about 10 MB, so the
/// rounds fit a link of 1 Gbit/s.
const ROUND_HOSTS: usize = 600_000;
/// Number of hosts in all unconfirmed start instructions. Renewals wait behind them, so the rounds slow down
/// if a link or a member is slower than that.
const WINDOW_HOSTS: usize = 2 * ROUND_HOSTS;
/// After this time, an unconfirmed start instruction counts as lost, ms.
pub(crate) const UNCONFIRMED_MS: u64 = 5_000;
/// This many packed hosts have the size of one that is not packed.
const PACKED_PER_HOST: usize = 3;

pub(crate) fn is_large(attempt: &Attempt) -> bool {
    attempt.seats.len() > SMALL_MAX
}

/// The values in an instruction that depend on all ranks. Valid for one attempt, until the view changes.
#[derive(Default)]
pub(crate) struct Shared {
    pub gang: OnceCell<Arc<GangOrder>>,
    /// The names of the workers, and their list in the notation of Slurm.
    pub nodes: OnceCell<(Vec<String>, String)>,
    /// The variables of the components of a heterogeneous job.
    pub components: OnceCell<Vec<(String, String)>>,
    pub mtbf_ms: OnceCell<Option<u64>>,
    pub within_ms: OnceCell<Option<u64>>,
    pub after_cancel: OnceCell<Option<Instruction>>,
    pub lacks_part: OnceCell<bool>,
    pub part_totals: OnceCell<muster_model::jobs::checkpoint::PartTotals>,
}

/// The work for the next round. Heartbeats and repeated reports restore it after an election.
#[derive(Default)]
pub(crate) struct Rounds {
    /// Workers that may need an instruction.
    pub workers: BTreeMap<Token, BTreeSet<WorkerId>>,
    /// Gangs whose ranks may wait for a checkpoint that cannot be completed.
    pub saving: BTreeSet<Token>,
    /// Start instructions that no heartbeat has confirmed yet, each with its session and its time.
    pub unconfirmed: BTreeMap<(Token, WorkerId), (SessionId, u64)>,
    next: u64,
}

impl Rounds {
    /// A heartbeat shows that the worker has its rank.
    pub fn on_held(&mut self, token: Token, worker: WorkerId) {
        self.unconfirmed.remove(&(token, worker));
        if let Some(waiting) = self.workers.get_mut(&token) {
            waiting.remove(&worker);
        }
    }
}

impl Leader {
    pub(crate) fn serve_large_gangs(&mut self, now: u64) {
        if now < self.rounds.next {
            return;
        }
        let had_reports = self.reports.release();
        if !had_reports && self.rounds.workers.is_empty() && self.rounds.saving.is_empty() {
            return;
        }
        self.rounds.next = now + ROUND_MS;
        for token in std::mem::take(&mut self.rounds.saving) {
            self.send_refusals(token, None);
        }
        let mut room = ROUND_HOSTS.min(WINDOW_HOSTS.saturating_sub(self.unconfirmed_hosts(now)));
        for (token, mut workers) in std::mem::take(&mut self.rounds.workers) {
            let shared = Shared::default();
            workers.retain(|worker| {
                let size = self.start_size(token, *worker).unwrap_or(0);
                if size > 0 && self.rounds.unconfirmed.contains_key(&(token, *worker)) {
                    return false;
                }
                let waits = size > 0 && room == 0;
                if !waits {
                    room = room.saturating_sub(size);
                    self.send_instruction(token, *worker, &shared);
                }
                waits
            });
            if !workers.is_empty() {
                self.rounds.workers.insert(token, workers);
            }
        }
    }

    /// The size of the start instructions that may still be on their way. Forgets the others.
    fn unconfirmed_hosts(&mut self, now: u64) -> usize {
        let (mut all, mut hosts) = (std::mem::take(&mut self.rounds.unconfirmed), 0);
        all.retain(|(token, worker), (session, at)| {
            let may_arrive = now < *at + UNCONFIRMED_MS && self.sessions.of_worker(*worker) == Some(*session);
            let size = self.start_size(*token, *worker).filter(|_| may_arrive);
            hosts += size.unwrap_or(0);
            size.is_some()
        });
        self.rounds.unconfirmed = all;
        hosts
    }

    /// The size of the worker's start instruction, in hosts. `None` if its rank needs none.
    fn start_size(&self, token: Token, worker: WorkerId) -> Option<usize> {
        let live = self.view.live.get(&token)?;
        let (rank, _) = live.attempt.seat_on(worker)?;
        let size = live.attempt.seats.len() / PACKED_PER_HOST;
        (state_of(&live.attempt, rank) == AttemptState::Starting).then_some(size)
    }
}
