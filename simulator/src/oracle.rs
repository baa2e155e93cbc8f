//! The oracle: true facts that the state does not know. These are the living processes, the answers
//! to each client, and an independent record of the log's decisions, written from the events of the
//! first member that applies an entry.

use crate::invariants::records;
use crate::reference::{Reference, Repeated};
use muster_model::command::{Batch, Command};
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job::JobState;
use muster_model::jobs::placement::Seat;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The oracle's records.
#[derive(Default)]
pub struct Oracle {
    /// Index of the last entry in the records.
    pub applied: u64,
    /// The entries as the first member applied them.
    pub entries: Vec<Arc<Batch>>,
    /// Living processes: index → (machine, token).
    pub running: BTreeMap<IndexRef, BTreeSet<(usize, Token)>>,
    /// Submissions whose client received an answer: job → request id.
    pub acknowledged: BTreeMap<JobId, String>,
    pub by_request: BTreeMap<String, JobId>,
    /// All jobs → request id, as the client uses it.
    pub requests: BTreeMap<JobId, String>,
    /// Jobs that ended and left memory, by request: the job, its final state, and the index at
    /// which it left.
    pub retired: BTreeMap<String, (JobId, JobState, u64)>,
    /// Kinds of commands that took effect, and causes with which attempts ended: the coverage of
    /// the workload.
    pub seen: BTreeSet<String>,
    /// Planned calls that reuse a request id with another payload.
    pub reuses: Vec<(u64, Command)>,
    /// The jobs as their clients wrote them, and the indices that may run.
    pub reference: Reference,
    pub last_token: Token,
    /// The tokens of questions to servers. They have no result that could be lost: the leader asks again.
    pub questions: BTreeSet<Token>,
    /// Every grant of the run.
    pub granted: BTreeMap<Token, (IndexRef, Vec<WorkerId>)>,
    /// Ends that the log has answered, by worker and token.
    pub answered: BTreeSet<(WorkerId, Token)>,
    /// Workers by name.
    pub workers: BTreeMap<String, WorkerId>,
    /// Start time of the last process of each grant.
    pub started: BTreeMap<Token, u64>,
    /// The true outcome of each process, by machine.
    pub outcomes: BTreeMap<Token, BTreeMap<usize, Outcome>>,
    /// Attempts that were granted and have not ended.
    pub live: BTreeMap<Token, (IndexRef, Vec<Seat>)>,
    pub quotas: records::Quotas,
    /// Reservations of operators.
    pub reserved: records::Reserved,
    pub health: records::Health,
    pub saves: records::Saves,
    pub folders: crate::invariants::i34_folders::Folders,
    pub going: records::Going,
    pub(crate) groups: crate::groups::GroupRecords,
    pub(crate) harm: crate::harm::HarmRecords,
    pub boots: records::Boots,
    pub capacity: records::Capacity,
    pub leaving: records::Leaving,
    pub tried: records::Tried,
    pub audited: records::Audited,
    pub published: records::Published,
    pub results: records::Results,
    pub firings: records::Firings,
    pub served: records::Served,
    pub ended: BTreeSet<Token>,
    pub succeeded: BTreeMap<IndexRef, Token>,
    /// Indices that have ended and stay ended until a rerun.
    pub finals: BTreeSet<IndexRef>,
    /// Failures charged since the submission or the last rerun.
    pub charged: BTreeMap<IndexRef, u32>,
    /// Requests of jobs that were submitted on hold and not released yet.
    pub on_hold: BTreeSet<String>,
    /// Indices with an applied cancel that no rerun has undone.
    pub cancelled: BTreeSet<IndexRef>,
    pub(crate) spending: crate::invariants::records::Spending,
    /// The processes of tasks with `stall` by token and machine, and from when they hang.
    pub hangs: BTreeMap<(Token, usize), Option<u64>>,
    /// How often a hang was reported after its limit.
    pub overdue: BTreeMap<Token, u32>,
}

impl Oracle {
    /// Records the first word of the debug output: the name of the variant.
    pub(crate) fn saw(&mut self, what: &impl std::fmt::Debug) {
        let mut name = Word::default();
        let _ = std::fmt::Write::write_fmt(&mut name, format_args!("{what:?}"));
        if !self.seen.contains(&name.0) {
            self.seen.insert(name.0);
        }
    }

    /// A rerun was applied: the earlier ends of these indices no longer count.
    pub(crate) fn forget(&mut self, repeated: &Repeated) {
        for at in &repeated.ended {
            self.finals.remove(at);
            self.cancelled.remove(at);
            self.succeeded.remove(at);
        }
        for at in repeated.ended.iter().chain(&repeated.live) {
            self.charged.remove(at);
        }
        for at in repeated.stopping.iter().chain(&repeated.afresh) {
            self.cancelled.remove(at);
            self.charged.remove(at);
        }
        for at in &repeated.kept {
            self.cancelled.remove(at);
        }
        records::on_repeated(&mut self.saves, repeated);
    }
}

/// Accepts letters up to the first other character, and then stops with an error.
#[derive(Default)]
struct Word(String);

impl std::fmt::Write for Word {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        let end = text.find(|c: char| !c.is_ascii_alphabetic());
        self.0.push_str(&text[..end.unwrap_or(text.len())]);
        if end.is_some() { Err(std::fmt::Error) } else { Ok(()) }
    }
}

/// A process is dead.
pub(crate) fn forget_process(oracle: &mut Oracle, at: IndexRef, w: usize, token: Token) {
    if let Some(processes) = oracle.running.get_mut(&at) {
        processes.remove(&(w, token));
        if processes.is_empty() {
            oracle.running.remove(&at);
        }
    }
}
