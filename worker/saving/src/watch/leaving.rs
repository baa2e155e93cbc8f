//! Stores the last save of a rank that the other ranks of its gang lack. That rank has announced a step for it, and
//! each rank adds its part when it ends. No rank waits for another one here, because the log keeps the part of an ended
//! rank.

use super::{LINGER_MS, submit};
use crate::commits::Part;
use crate::gang::notes::{Note, Topic};
use crate::numbering::{Address, Placement};
use crate::rank::Rank;
use crate::scans::Asker;
use crate::turn::Turn;
use crate::{Demand, Failure, FailureKind, Snapshot, UnsavedWork};
use muster_grading::pairing::{Decision, LogRules, Request, Rotation, pair};
use muster_model::training::grade::{Doubt, DoubtKind, StepSource};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// The time that a report gets to reach the log, ms. The news that a step waits may be about another rank's part.
const REPORT_MS: u64 = 500;

#[derive(Debug, Clone)]
pub(super) struct Leaving {
    /// The highest address that the rank has used.
    tried: Option<Address>,
    without: Option<Rotation>,
    /// The name of a save that no checkpoint has.
    unsaved: Option<String>,
    stage: Stage,
}

#[derive(Debug, Clone)]
enum Stage {
    /// Its own notes come first.
    Writing,
    Reading(u64),
    Taking(Placement),
    Storing(Arc<Snapshot>, Address),
}

/// The doubt about a part that may not go with those of the other ranks.
pub(super) fn doubt_of_ranks(snapshot: &Snapshot) -> Doubt {
    Doubt { kind: DoubtKind::Ranks, file: snapshot.save.name.clone() }
}

/// Waits for the outcome of the part that is being committed, but only until the log has it.
pub(super) fn await_handover(
    address: Address,
    rank: &mut Rank,
    turn: &mut Turn,
) -> Option<Result<(), Failure>> {
    if let Some(outcome) = rank.commits.outcome() {
        return Some(outcome);
    }
    let waits = rank.steps.awaited.is_some_and(|awaited| awaited.address == address);
    let since_ms = rank.commits.reported_ms()?.max(rank.exited()?.since_ms);
    turn.until(since_ms + if waits { REPORT_MS } else { LINGER_MS })?;
    rank.commits.withdraw(turn);
    let step = address.step;
    Some(Err(Failure::refused(format!(
        "it is stored, but becomes checkpoint {step} only if the other ranks add their parts"
    ))))
}

impl Leaving {
    pub fn new(tried: Option<Address>, without: Option<Rotation>, unsaved: Option<String>) -> Self {
        Self { tried, without, unsaved, stage: Stage::Writing }
    }

    pub fn advance(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<ControlFlow<()>> {
        let next = match &self.stage {
            Stage::Writing if rank.log_rules() != LogRules::KeepsParts => None,
            Stage::Writing if !rank.notes.is_quiet(turn.now) => return None,
            Stage::Writing => Some(Stage::Reading(turn.now.ms)),
            Stage::Reading(since_ms) => {
                let note = rank.notes.read(Topic::Unpaired, *since_ms, turn)?;
                self.owed_place(note, rank, turn).map(Stage::Taking)
            }
            Stage::Taking(placement) => {
                rank.scans.take(Asker::Watch, Demand::Any)?.ok().flatten().map(|snapshot| {
                    let doubt = Some(doubt_of_ranks(&snapshot));
                    let part = Part {
                        snapshot: snapshot.clone(),
                        placement: *placement,
                        doubt,
                        without: self.without.clone(),
                    };
                    submit(rank, part, false, turn);
                    Stage::Storing(snapshot, placement.address)
                })
            }
            Stage::Storing(snapshot, address) => {
                if let Err(failure) = await_handover(*address, rank, turn)?
                    && (self.unsaved.is_some() || failure.kind != FailureKind::Refused)
                {
                    rank.account_for_failure(snapshot, &failure, turn);
                }
                return Some(Break(()));
            }
        };
        let Some(next) = next else {
            if let Some(name) = self.unsaved.take() {
                let why = "rank 0 has not made the same save".to_owned();
                rank.account.unsaved = Some(UnsavedWork::Failed { name, why });
            }
            return Some(Break(()));
        };
        self.stage = next;
        Some(Continue(()))
    }

    /// The place of the part that this rank owes to an announced save.
    fn owed_place(&self, note: Option<Note>, rank: &Rank, turn: &Turn) -> Option<Placement> {
        let Some(Note::Unpaired(save)) = note else { return None };
        let request = Request::Announced { save, is_whole_folder: rank.has_dir() };
        let Decision::Store(_) = pair(&rank.facts(self.tried, turn.now), request) else { return None };
        let source = if save.is_step_in_name { StepSource::Program } else { StepSource::Counter };
        Some(Placement { address: Address { step: save.step, revision: 0 }, source, is_amendment: false })
    }
}
