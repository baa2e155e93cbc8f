//! Rank 0 of a gang with `dir` proposes a snapshot with a step, and stores its own part. The log commits the step when
//! all ranks have stored it. If they do not, rank 0 may store the snapshot without them.
//!
//! ```text
//! New ──► Proposed ──► Asking ──► Alone
//!  └─ it has failed ─► Asking ──► Proposed
//! ```

use super::job::Memory;
use super::leaving::doubt_of_ranks;
use super::{LINGER_MS, submit};
use crate::commits::Part;
use crate::gang::notes::{Note, PAUSE_MAX_MS, PAUSE_MIN_MS, Poll, Topic};
use crate::rank::Rank;
use crate::turn::Turn;
use crate::{Failure, FailureKind};
use muster_grading::CandidateKind;
use muster_grading::pairing::{Bond, Decision, OtherRanks, Participation, Proposal, Request, SaveId, pair};
use std::ops::ControlFlow::{self, Break, Continue};

#[derive(Debug, Clone)]
pub(super) struct Proposing {
    part: Part,
    proposal: Proposal,
    stage: Stage,
    is_declined: bool,
}

#[derive(Debug, Clone)]
enum Stage {
    New,
    /// It reads whether a rank declines.
    Proposed(Poll),
    /// It reads whether the others make saves at all, until `until_ms`. `refusal`: that of its proposal, if it has one.
    Asking {
        poll: Poll,
        until_ms: u64,
        refusal: Option<Failure>,
    },
    Alone,
}

fn asking(patience_ms: u64, refusal: Option<Failure>, turn: &Turn) -> Stage {
    Stage::Asking {
        poll: Poll::at_once(Topic::Participation, PAUSE_MIN_MS, turn),
        until_ms: turn.after(patience_ms),
        refusal,
    }
}

impl Proposing {
    pub fn new(part: Part, rank: &Rank) -> Self {
        let Part { snapshot, placement, .. } = &part;
        let proposal = Proposal {
            step: Some(placement.address.step),
            revision: placement.address.revision,
            id: snapshot.id.clone(),
            is_addition: snapshot.kind != CandidateKind::Save,
            is_amendment: placement.is_amendment,
            is_doubtful: snapshot.doubt.is_some(),
            makes_saves: rank.scans.view.has_saved,
            replaced_ms: rank.queue.replaced_ms(snapshot),
        };
        Self { part, proposal, stage: Stage::New, is_declined: false }
    }

    pub fn advance(
        &mut self,
        memory: &mut Memory,
        rank: &mut Rank,
        turn: &mut Turn,
    ) -> Option<ControlFlow<Result<(), Failure>>> {
        self.stage = match &mut self.stage {
            Stage::New if !memory.is_alone && rank.failed_ms().is_some() => asking(0, None, turn),
            Stage::New => self.begin(memory, rank, turn),
            Stage::Proposed(_) => match self.await_parts(rank, turn)? {
                Continue(()) => return Some(Continue(())),
                Break(Err(refusal)) if refusal.kind == FailureKind::Refused => {
                    let is_ending = rank.signalled_ms().is_some() || rank.exited().is_some();
                    // A rank that declines is alive, and may yet save. After a commit alone, the log takes no part.
                    if self.is_declined && !is_ending {
                        return Some(Break(Err(refusal)));
                    }
                    asking(if is_ending { PAUSE_MAX_MS } else { 0 }, Some(refusal), turn)
                }
                Break(outcome) => return Some(Break(outcome)),
            },
            Stage::Asking { poll, until_ms, refusal } => {
                let ranks = 1..rank.folder_ranks();
                let others = others(&poll.next_of(&mut rank.notes, ranks.clone(), turn)?, ranks.len());
                if others == OtherRanks::Unknown && turn.now.ms < *until_ms {
                    return Some(Continue(()));
                }
                let request = Request::Unanswered { proposal: &self.proposal, others };
                let bond = match pair(&rank.facts(None, turn.now), request) {
                    Decision::Store(part) => Some(part.bond),
                    Decision::Wait | Decision::Decline(_) => None,
                };
                memory.is_alone = bond == Some(Bond::Alone);
                match (refusal.take(), bond) {
                    (None, _) => self.begin(memory, rank, turn),
                    (Some(refusal), None) => return Some(Break(Err(refusal))),
                    (Some(_), Some(_)) => self.store_alone(memory, rank, turn),
                }
            }
            Stage::Alone => return rank.commits.outcome().map(Break),
        };
        Some(Continue(()))
    }

    fn begin(&self, memory: &mut Memory, rank: &mut Rank, turn: &Turn) -> Stage {
        if memory.is_alone || memory.unpaired == Some(self.part.snapshot.number) {
            return self.store_alone(memory, rank, turn);
        }
        submit(rank, self.part.clone(), false, turn);
        Stage::Proposed(Poll::every(Topic::Declined, PAUSE_MIN_MS, turn))
    }

    fn store_alone(&self, memory: &mut Memory, rank: &mut Rank, turn: &Turn) -> Stage {
        let mut part = self.part.clone();
        if !memory.is_alone {
            memory.unpaired = Some(part.snapshot.number);
            part.doubt = Some(doubt_of_ranks(&part.snapshot));
        }
        submit(rank, part, true, turn);
        Stage::Alone
    }

    /// Keeps the proposal up to date, until the log or a rank has answered it.
    fn await_parts(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<ControlFlow<Result<(), Failure>>> {
        if let Some(outcome) = rank.commits.outcome() {
            return Some(Break(outcome));
        }
        let snapshot = &self.part.snapshot;
        self.proposal.replaced_ms = self.proposal.replaced_ms.or(rank.queue.replaced_ms(snapshot));
        rank.notes.post(Note::Proposal(self.proposal.clone(), snapshot.rotation.clone()));
        // The other ranks may wait for this one in a collective, until they hear of its failure.
        let waits_since_ms =
            rank.failed_ms().zip(rank.commits.reported_ms()).map(|(failed, stored)| failed.max(stored));
        let why = if waits_since_ms.is_some_and(|since_ms| turn.is_due(since_ms + LINGER_MS)) {
            "this rank has failed before the others had stored the same save"
        } else {
            let Stage::Proposed(poll) = &mut self.stage else { return None };
            let declined = poll.next(&mut rank.notes, turn)?;
            poll.slow_down();
            if declined != Some(Note::Declined(self.part.placement.address)) {
                return Some(Continue(()));
            }
            self.is_declined = true;
            why_declined(&snapshot.id)
        };
        rank.commits.withdraw(turn);
        Some(Break(Err(Failure::refused(why))))
    }
}

/// What the `count` other ranks have said about themselves.
fn others(notes: &[Note], count: usize) -> OtherRanks {
    let saves = |note: &Note| matches!(note, Note::Participation { participation: Participation::Saves, .. });
    if notes.iter().any(saves) {
        OtherRanks::Saving
    } else if notes.len() == count {
        OtherRanks::Silent
    } else {
        OtherRanks::Unknown
    }
}

/// Why a save of rank 0 that another rank has declined is no checkpoint.
fn why_declined(id: &SaveId) -> &'static str {
    if id.step_in_name.is_some() {
        "another rank of the gang has not stored its part of this step"
    } else {
        "another rank of the gang has not made the same save; if the ranks save at different times, put the step in \
         the names, as in `step-500`"
    }
}
