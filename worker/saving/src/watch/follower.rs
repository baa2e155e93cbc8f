//! A rank above 0 of a gang with `dir`. It reads each proposal of rank 0, and stores the part that [`pair`] selects.
//!
//! ```text
//! Listening ──► Taking ──► Storing ──► Listening ──► Leaving     after its end, if no proposal comes
//!     │  └────────┴──► Declining ──►       └──► Probing          the gang is cancelled, and the store may be away
//! ```

use super::leaving::{Leaving, doubt_of_ranks};
use super::{RETRY_AFTER_MS, submit};
use crate::commits::Part;
use crate::gang::notes::{Note, PAUSE_MAX_MS, PAUSE_MIN_MS, Poll, Topic};
use crate::numbering::{Address, Placement};
use crate::rank::Rank;
use crate::scans::Asker;
use crate::turn::Turn;
use crate::{Demand, Failure, FailureKind, Snapshot};
use muster_grading::pairing::{
    self, Bond, Content, Decision, Proposal, RankFacts, RankHistory, Request, Rotation, SaveId, UnpairedSave,
    pair,
};
use muster_grading::{CandidateKind, Weight};
use muster_model::training::grade::{DoubtKind, StepSource};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// A rank asks for a checkpoint of its own work at most this often, ms.
const NEWS_EVERY_MS: i64 = 30_000;

#[derive(Debug, Clone)]
pub(crate) struct Follower {
    stage: Stage,
    proposals: Poll,
    /// The news of the scans that it has heard.
    news: u64,
    answered: Option<Address>,
    /// The next proposal, and when it was first seen.
    seen: Option<(Address, u64)>,
    history: RankHistory,
    /// The wall time at which it last told rank 0 of its own work.
    told_ms: Option<i64>,
    /// That of the last proposal for which it has stored a part.
    rotation: Rotation,
    /// Set after its end.
    lingering: Option<Lingering>,
}

#[derive(Debug, Clone)]
struct Lingering {
    /// Since when nothing has happened, and when the store last took a note.
    since_ms: u64,
    probed_ms: Option<u64>,
    announced: Option<UnpairedSave>,
}

#[derive(Debug, Clone)]
enum Stage {
    Listening,
    Taking {
        answer: Box<Answer>,
        demand: Demand,
    },
    Declining(Address),
    Storing(Box<Storing>),
    /// It began at this time.
    Probing(u64),
    Leaving(Leaving),
}

/// A proposal, and the part that it gets.
#[derive(Debug, Clone)]
struct Answer {
    proposal: Proposal,
    address: Address,
    rotation: Rotation,
    part: pairing::Part,
}

#[derive(Debug, Clone)]
struct Storing {
    part: Part,
    /// When it is tried again, after the store has rejected it.
    retry_ms: Option<u64>,
    proposals: Poll,
    /// When it is given up, because rank 0 has gone on. After a commit, the verdict is on its way.
    withdrawn_ms: Option<u64>,
}

impl Follower {
    pub fn new(rank: &Rank, turn: &Turn) -> Self {
        let mut history = RankHistory::default();
        history.has_stored_work = rank.records.has_unshared_work;
        Self {
            stage: Stage::Listening,
            proposals: Poll::at_once(Topic::Proposal, PAUSE_MIN_MS, turn),
            news: 0,
            answered: None,
            seen: None,
            history,
            told_ms: None,
            rotation: Rotation::default(),
            lingering: None,
        }
    }

    /// `Break` after the last part of the ended rank.
    pub fn advance(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<ControlFlow<()>> {
        self.stage = match &mut self.stage {
            Stage::Listening if rank.setup.rank >= rank.folder_ranks() || rank.requests.has_asked => {
                return rank.end().map(|_| Break(()));
            }
            Stage::Listening => self.listen(rank, turn)?,
            Stage::Taking { answer, demand } => {
                let taken = rank.scans.take(Asker::Watch, *demand)?;
                let answer = Answer::clone(answer);
                match taken {
                    Ok(Some(snapshot)) => self.store(snapshot, answer, rank, turn),
                    Ok(None) => Stage::Declining(answer.address),
                    // The program may just have changed a file.
                    Err(_) => Stage::Listening,
                }
            }
            Stage::Declining(address) => {
                let address = *address;
                if rank.notes.written(Topic::Declined) == Some(&Note::Declined(address)) {
                    self.on_answered(address, turn);
                } else if rank.notes.is_awaited(Topic::Declined, turn.now) {
                    return None;
                }
                Stage::Listening
            }
            Stage::Storing(storing) => {
                let address = storing.part.placement.address;
                if storing.advance(rank, turn)?.is_continue() {
                    return Some(Continue(()));
                }
                self.on_answered(address, turn);
                Stage::Listening
            }
            Stage::Probing(began_ms) => {
                rank.notes.write(Note::Probe { rank: rank.setup.rank, at_ms: *began_ms })?;
                let lingering = self.lingering.as_mut()?;
                lingering.probed_ms = Some(turn.now.ms);
                // No proposal could reach it during an outage.
                if turn.now.ms >= *began_ms + PAUSE_MAX_MS {
                    lingering.since_ms = turn.now.ms;
                }
                Stage::Listening
            }
            Stage::Leaving(leaving) => return leaving.advance(rank, turn),
        };
        if let Stage::Declining(address) = self.stage {
            rank.notes.post(Note::Declined(address));
        }
        rank.queue.is_committing = matches!(self.stage, Stage::Storing(_));
        rank.limits.is_probing = matches!(self.stage, Stage::Probing(_));
        Some(Continue(()))
    }

    fn on_answered(&mut self, address: Address, turn: &Turn) {
        self.answered = Some(address);
        self.proposals = Poll::at_once(Topic::Proposal, PAUSE_MIN_MS, turn);
        if let Some(lingering) = &mut self.lingering {
            lingering.since_ms = turn.now.ms;
        }
    }

    fn facts(&self, rank: &Rank, turn: &Turn) -> RankFacts {
        RankFacts { history: self.history.clone(), ..rank.facts(self.answered, turn.now) }
    }

    /// Reads proposals while it has something to offer, or rank 0 is known to wait.
    fn listen(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<Stage> {
        let has_ended = rank.end().is_some();
        let has_just_ended = has_ended && self.lingering.is_none();
        if has_just_ended {
            self.lingering = Some(Lingering { since_ms: turn.now.ms, probed_ms: None, announced: None });
            self.told_ms = None;
        }
        if std::mem::replace(&mut self.news, rank.scans.news) != rank.scans.news || has_just_ended {
            self.proposals.hurry(PAUSE_MIN_MS, turn);
        }
        self.tell_rank_0(rank, turn)?;
        let is_awaited = rank.steps.awaited.map(|awaited| awaited.address) > self.answered;
        if !has_ended && !is_awaited && rank.queue.is_empty() && !rank.scans.view.has_new_work {
            return None;
        }
        let read = self.proposals.next(&mut rank.notes, turn)?;
        if !has_ended {
            self.proposals.slow_down();
        }
        let proposed = proposal_in(read, rank);
        let is_over = proposed.as_ref().is_some_and(|(proposal, _)| proposal.step.is_none());
        let answer = proposed.and_then(|(proposal, rotation)| self.answer(proposal, rotation, rank, turn));
        Some(answer.unwrap_or_else(|| self.linger(is_over, rank, turn)))
    }

    /// Tells rank 0 whether this rank makes saves, and whether it has work for which no proposal comes. Rank 0 may
    /// read that after any answer, so this waits until the store has it.
    fn tell_rank_0(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<()> {
        if let Some(Note::Participation { participation, .. }) = rank.notes.written(Topic::Participation) {
            self.history.reported = Some(*participation);
        }
        let facts = self.facts(rank, turn);
        if let Some(participation) = facts.participation() {
            rank.notes.post(Note::Participation { rank: rank.setup.rank, participation });
        }
        if facts.has_unasked_work() {
            let told_ms = self.told_ms.filter(|told_ms| turn.now.wall_ms - told_ms < NEWS_EVERY_MS);
            rank.notes.post(Note::News(*self.told_ms.insert(told_ms.unwrap_or(turn.now.wall_ms))));
        }
        if facts.has_late_part() {
            let hint = format!(
                "warning: rank {} has begun to save later than rank 0, so an earlier checkpoint may lack its part; \
                 raise `checkpoint.settle`, or put the rank in the names, as in `rank0.pt`",
                rank.setup.rank
            );
            rank.account.hint(hint, turn);
        }
        let is_telling =
            [Topic::Participation, Topic::News].iter().any(|it| rank.notes.is_awaited(*it, turn.now));
        (!is_telling).then_some(())
    }

    /// `None` if the proposal is an old one, or if the rank may still make its save.
    fn answer(
        &mut self,
        proposal: Proposal,
        rotation: Rotation,
        rank: &mut Rank,
        turn: &Turn,
    ) -> Option<Stage> {
        let address = proposal.address().filter(|address| Some(*address) > self.answered)?;
        if address.revision == 0 && Some(address.step) <= rank.steps.committed_step() {
            self.on_answered(address, turn);
            return Some(Stage::Listening);
        }
        let (_, seen_ms) = *self
            .seen
            .insert(self.seen.filter(|(seen, _)| *seen == address).unwrap_or((address, turn.now.ms)));
        let request = Request::Proposed { proposal: &proposal, waited_ms: turn.now.ms - seen_ms };
        let part = match pair(&self.facts(rank, turn), request) {
            Decision::Store(part) => part,
            Decision::Wait => return None,
            Decision::Decline(_) => return Some(Stage::Declining(address)),
        };
        let answer = Answer { proposal, address, rotation, part };
        Some(match part.content {
            Content::Held(position) => {
                let snapshot = rank.queue.iter().nth(position).expect("the facts list the queue").clone();
                self.store(snapshot, answer, rank, turn)
            }
            Content::Folder => Stage::Taking { answer: Box::new(answer), demand: Demand::Any },
            Content::FolderAtRest => Stage::Taking { answer: Box::new(answer), demand: Demand::Complete },
            Content::Requested(_) => unreachable!("a proposal has no snapshot of this rank"),
        })
    }

    fn store(&mut self, snapshot: Arc<Snapshot>, answer: Answer, rank: &mut Rank, turn: &Turn) -> Stage {
        let Answer { proposal, address, rotation, part } = answer;
        if snapshot.is_complete_save() && part.is_outdated_by_new_save(&proposal) {
            rank.queue.add(snapshot, true);
            return Stage::Listening;
        }
        self.history.on_part(part, &snapshot.id, &proposal);
        self.history.has_stored_work |=
            snapshot.kind != CandidateKind::Save && snapshot.weight >= Weight::Rows;
        self.rotation = rotation;
        rank.queue.skip_through(&snapshot);
        let doubt = match part.bond {
            Bond::Unpaired(_) => Some(doubt_of_ranks(&snapshot)),
            // The logs of a rank without saves go with any save.
            _ => {
                snapshot.doubt.clone().filter(|doubt| doubt.kind != DoubtKind::NoSave || proposal.is_doubtful)
            }
        };
        let placement =
            Placement { address, source: StepSource::Unknown, is_amendment: proposal.is_amendment };
        let part = Part { snapshot, placement, doubt, without: Some(self.rotation.clone()) };
        submit(rank, part.clone(), false, turn);
        let proposals = Poll::every(Topic::Proposal, PAUSE_MAX_MS, turn);
        Stage::Storing(Box::new(Storing { part, retry_ms: None, proposals, withdrawn_ms: None }))
    }

    /// What follows a read without a proposal to answer. `is_over`: rank 0 has ended.
    fn linger(&mut self, is_over: bool, rank: &mut Rank, turn: &Turn) -> Stage {
        let facts = self.facts(rank, turn);
        let Some(lingering) = &mut self.lingering else { return Stage::Listening };
        if !is_over {
            // The last save of a cancelled gang waits for the store, and needs this part. Local checkpoints need none.
            let is_due = lingering.probed_ms.is_none_or(|at_ms| turn.now.ms >= at_ms + PAUSE_MAX_MS);
            if is_due && rank.limits.is_cancelled && !rank.setup.spec.is_local {
                return Stage::Probing(turn.now.ms);
            }
            if let Some(save) =
                facts.announcement().filter(|save| lingering.announced.replace(*save) != Some(*save))
            {
                rank.notes.announce(save, turn.now);
            }
            if Some(turn.now.ms - lingering.since_ms) < facts.linger_ms() {
                return Stage::Listening;
            }
        }
        let unsaved = rank.queue.iter().last().filter(|_| facts.has_unoffered_save());
        let unsaved = unsaved.map(|snapshot| snapshot.save.name.clone());
        Stage::Leaving(Leaving::new(self.answered, Some(self.rotation.clone()), unsaved))
    }
}

/// The newest proposal. Local checkpoints go on while the store is down, if the names have the step.
fn proposal_in(note: Option<Note>, rank: &Rank) -> Option<(Proposal, Rotation)> {
    let read =
        if let Some(Note::Proposal(proposal, rotation)) = note { Some((proposal, rotation)) } else { None };
    let awaited = rank.steps.awaited.map(|awaited| awaited.address.step).filter(|_| rank.setup.spec.is_local);
    let is_current =
        |(proposal, _): &(Proposal, Rotation)| proposal.step.is_none() || proposal.step >= awaited;
    if awaited.is_none() || read.as_ref().is_some_and(is_current) {
        return read;
    }
    let id = SaveId { step_in_name: awaited, ..SaveId::default() };
    Some((Proposal { step: awaited, id, ..Proposal::default() }, Rotation::default()))
}

impl Storing {
    /// If the store rejects the part, the rank tries again until it has a newer save or must end.
    fn advance(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<ControlFlow<()>> {
        let address = self.part.placement.address;
        let is_last_try = rank.stop(turn.now).is_some() || rank.end().is_some() || !rank.queue.is_empty();
        let failure = match rank.commits.outcome() {
            Some(Ok(())) => return Some(Break(())),
            Some(Err(failure)) => failure,
            None if self.withdrawn_ms.is_some_and(|at_ms| turn.is_due(at_ms)) => {
                rank.commits.withdraw(turn);
                Failure::refused("the gang has gone on without it")
            }
            None if self.retry_ms.take_if(|at_ms| is_last_try || turn.is_due(*at_ms)).is_some() => {
                submit(rank, self.part.clone(), false, turn);
                return Some(Continue(()));
            }
            None => {
                if let Some(Note::Proposal(proposal, _)) = self.proposals.next(&mut rank.notes, turn)?
                    && proposal.address() > Some(address)
                {
                    self.withdrawn_ms.get_or_insert(turn.after(PAUSE_MAX_MS));
                }
                return Some(Continue(()));
            }
        };
        rank.account_for_failure(&self.part.snapshot, &failure, turn);
        if failure.kind.is_rejection() && !is_last_try {
            self.retry_ms = Some(turn.after(RETRY_AFTER_MS));
            return Some(Continue(()));
        }
        if failure.kind != FailureKind::Refused {
            rank.notes.post(Note::Declined(address));
        }
        Some(Break(()))
    }
}
