//! Commits one snapshot: gives it a step, and tries another one if that is used up.

use super::leaving::await_handover;
use super::proposing::Proposing;
use super::submit;
use crate::commits::Part;
use crate::gang::notes::PAUSE_MAX_MS;
use crate::numbering::{Address, Placement, SnapshotFacts, UsedSteps, place};
use crate::rank::Rank;
use crate::turn::Turn;
use crate::{Action, Failure, FailureKind, Snapshot};
use muster_grading::names::step_in_name;
use muster_grading::pairing::{Decision, LogRules, Refusal, Request, UnpairedSave, pair};
use muster_grading::{CandidateKind, Weight};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// What one commit leaves for the next.
#[derive(Debug, Clone, Default)]
pub(super) struct Memory {
    /// The highest address that a commit has used.
    pub tried: Option<Address>,
    /// The number in the names of the last save.
    pub number: Option<u64>,
    /// The other ranks have ended, and have never saved.
    pub is_alone: bool,
    /// The snapshot that is stored without the other ranks. Its doubt changes the manifest, so it may need a second
    /// address, which must not be proposed again.
    pub unpaired: Option<u64>,
}

#[derive(Debug, Clone)]
pub(super) struct Job {
    pub snapshot: Arc<Snapshot>,
    /// `None` until the commits of the program have ended.
    facts: Option<SnapshotFacts>,
    may_revise: bool,
    running: Option<(Placement, Way)>,
}

/// How a part becomes a checkpoint.
#[derive(Debug, Clone)]
enum Way {
    Alone,
    /// Each rank commits the step in the names of its own save. A slow one is announced at this time.
    Named {
        announce_ms: Option<u64>,
    },
    Proposed(Box<Proposing>),
}

impl Job {
    pub fn new(snapshot: Arc<Snapshot>) -> Self {
        Self { snapshot, facts: None, may_revise: true, running: None }
    }

    pub fn advance(
        &mut self,
        memory: &mut Memory,
        rank: &mut Rank,
        turn: &mut Turn,
    ) -> Option<ControlFlow<Result<(), Failure>>> {
        let Some((placement, way)) = &mut self.running else {
            return rank.commits.is_idle().then(|| self.begin(memory, rank, turn));
        };
        let outcome = match way {
            Way::Alone => rank.commits.outcome()?,
            Way::Named { announce_ms } => await_named(placement.address, announce_ms, rank, turn)?,
            Way::Proposed(proposing) => match proposing.advance(memory, rank, turn)? {
                Continue(()) => return Some(Continue(())),
                Break(outcome) => outcome,
            },
        };
        let is_own_revision = placement.address.revision > 0 && rank.folder_ranks() <= 1;
        self.running = None;
        Some(match outcome.as_ref().map_err(|failure| failure.kind) {
            // An earlier try has stored other content, or the task has committed by itself.
            Err(FailureKind::StepTaken) if !rank.is_watched_gang() => Continue(()),
            // Another job continues from the checkpoint, which therefore stays as it is.
            Err(FailureKind::Refused) if is_own_revision && self.snapshot.weight < Weight::Rows => {
                Break(Ok(()))
            }
            Err(FailureKind::Refused) if is_own_revision => {
                self.may_revise = false;
                Continue(())
            }
            _ => Break(outcome),
        })
    }

    fn begin(
        &mut self,
        memory: &mut Memory,
        rank: &mut Rank,
        turn: &mut Turn,
    ) -> ControlFlow<Result<(), Failure>> {
        let snapshot = self.snapshot.clone();
        let facts = match self.facts {
            Some(facts) => facts,
            None => match accept(&snapshot, memory, rank, turn) {
                Ok(facts) => *self.facts.insert(facts),
                Err(failure) => return Break(Err(failure)),
            },
        };
        let newest = rank.steps.newest;
        let committed = rank.steps.committed_step().map(|step| Address { step, revision: 0 });
        let used = UsedSteps {
            newest,
            tried: memory.tried.max(committed).max(newest.map(|newest| newest.address)),
            highest_kept: rank.setup.highest_kept,
            has_revisions: self.may_revise && rank.has_revisions() && !rank.is_watched_gang(),
        };
        let placement = place(facts, used);
        memory.tried = Some(placement.address);
        let part = Part::whole(snapshot, placement);
        let way = if rank.folder_ranks() > 1 {
            Way::Proposed(Box::new(Proposing::new(part, rank)))
        } else if rank.is_watched_gang() && rank.log_rules() == LogRules::KeepsParts {
            submit(rank, part, false, turn);
            // Most saves are committed sooner, and need no announcement.
            Way::Named { announce_ms: Some(turn.after(PAUSE_MAX_MS)) }
        } else {
            submit(rank, part, rank.has_dir(), turn);
            Way::Alone
        };
        self.running = Some((placement, way));
        Continue(())
    }
}

/// What decides about the place of a snapshot, unless the gang cannot use it.
fn accept(
    snapshot: &Snapshot,
    memory: &mut Memory,
    rank: &mut Rank,
    turn: &mut Turn,
) -> Result<SnapshotFacts, Failure> {
    let save = &snapshot.save;
    let number_before = std::mem::replace(&mut memory.number, save.number);
    if rank.is_watched_gang() {
        let request = Request::Named { save: &rank.queue.held(snapshot, turn.now), number_before };
        if let Decision::Decline(refusal) = pair(&rank.facts(memory.tried, turn.now), request) {
            let why = why_refused(refusal);
            if refusal == Refusal::NoStep {
                rank.account
                    .report_obstacle(format!("{} was not committed: {why}", save.name.escape_debug()), turn);
            }
            return Err(Failure::refused(why));
        }
    }
    if snapshot.kind == CandidateKind::Save {
        turn.act(Action::NoteSave(save.name.clone()));
    }
    let is_folder = rank.has_dir();
    // The 50 in `resnet50.pt` is no step. With `watch` alone, each number in a name counts.
    let is_glued = step_in_name(&save.name).is_none() && is_glued_to_word(&save.name, save.number);
    let has_risen = number_before.is_some() && save.number > number_before;
    Ok(SnapshotFacts {
        kind: snapshot.kind,
        quality: SnapshotFacts::quality_of(snapshot),
        serial: save.serial,
        step_in_name: save
            .step_in_name
            .or(save.number.filter(|_| !is_folder && rank.records.has_peers && has_risen)),
        reported: save.reported.filter(|_| is_folder),
        number: save.number.filter(|_| !is_folder || !is_glued || has_risen),
    })
}

/// Waits for the outcome of a part of a gang with `watch`.
fn await_named(
    address: Address,
    announce_ms: &mut Option<u64>,
    rank: &mut Rank,
    turn: &mut Turn,
) -> Option<Result<(), Failure>> {
    if let Some(outcome) = rank.commits.outcome() {
        return Some(outcome);
    }
    if announce_ms.take_if(|at_ms| rank.exited().is_some() || turn.is_due(*at_ms)).is_some() {
        let after = rank.steps.newest.map(|newest| newest.address);
        rank.notes.announce(UnpairedSave { after, step: address.step, is_step_in_name: true }, turn.now);
    }
    // The other ranks may wait for a failed one in a collective, until they hear of its end. It only awaits the verdict
    // on a part that its next one would replace in the log.
    let must_leave =
        rank.failed_ms().is_some() && rank.end().is_some() && rank.queue.iter().all(|it| it.doubt.is_some());
    if must_leave { await_handover(address, rank, turn) } else { None }
}

/// Why a rank of a gang with `watch` does not store a save.
fn why_refused(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::OtherSave => "another rank of the gang has not made the same save",
        Refusal::Failed => "this rank has failed",
        Refusal::StepPassed => "the gang has passed its step",
        Refusal::FirstNumber => {
            "a first save does not show yet that the number in its name is a step; a later save with a greater number \
             is committed, and names like `step-1.pt` count from the first save"
        }
        Refusal::NoStep => {
            "its name does not tell the ranks of the gang that their files are from the same step; put the step number \
             in the name, as in `step-500.pt`"
        }
    }
}

/// Whether the number directly follows a word that does not count saves.
fn is_glued_to_word(path: &str, number: Option<u64>) -> bool {
    const COUNTERS: [&str; 10] =
        ["e", "ep", "it", "ckpt", "chk", "checkpoint", "save", "snapshot", "gen", "round"];
    let is_count = |word: &str| {
        let digits = word.trim_start_matches(char::is_alphabetic);
        let letters = word[..word.len() - digits.len()].to_ascii_lowercase();
        digits.parse().ok() == number
            && (letters.is_empty() || COUNTERS.contains(&letters.as_str()) || number <= Some(1))
    };
    !path.split(|c: char| !c.is_alphanumeric()).any(is_count)
}
