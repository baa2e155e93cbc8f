//! Chooses the snapshot that is committed next, for a single rank, for rank 0 of a gang with `dir`, and for each rank
//! of a gang with `watch`.
//!
//! ```text
//! Idle ──► Committing ──► Idle          Idle ──► Adding ──► Idle       another rank has new work
//!            │     ▲                      │
//!            ▼     │ a file has changed   └──► LastNews ──► Leaving    after the end, with an empty queue
//!            Retaking
//! ```

use super::RETRY_AFTER_MS;
use super::job::{Job, Memory};
use super::leaving::Leaving;
use crate::gang::notes::{Note, PAUSE_MAX_MS, Poll, Topic};
use crate::machine::Phase;
use crate::numbering::Address;
use crate::rank::Rank;
use crate::scans::Asker;
use crate::turn::Turn;
use crate::{Demand, Failure, FailureKind, Snapshot};
use muster_grading::pairing::{Proposal, Rotation};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// A program that saves all the time gets a commit after half of `settle`, but at least this often, ms.
const BETWEEN_MAX_MS: u64 = 1_000;

#[derive(Debug, Clone)]
pub(crate) struct Committer {
    stage: Stage,
    memory: Memory,
    /// When the last commit began.
    began_ms: Option<u64>,
    rejected: Option<Rejected>,
    /// The newest news of the other ranks that a snapshot has answered.
    news_ms: Option<i64>,
}

#[derive(Debug, Clone)]
enum Stage {
    /// It reads the news of the other ranks meanwhile.
    Idle(Poll),
    Committing {
        job: Box<Job>,
        before: Numbers,
        nth: Try,
    },
    Retaking {
        snapshot: Arc<Snapshot>,
        failure: Failure,
    },
    /// It takes a snapshot for the news of this time.
    Adding(i64),
    /// It reads the news once more, from this time on.
    LastNews(u64),
    Leaving(Leaving),
}

#[derive(Debug, Clone)]
enum Try {
    First,
    /// The snapshot was taken again, after a file of the first one had changed.
    Retaken,
    /// The snapshot is a rejected one, which has to come before this doubtful one.
    Before(Arc<Snapshot>),
}

/// What decides about the step of a snapshot. A retry begins from the same, so that it gets the same step.
#[derive(Debug, Clone, Copy)]
struct Numbers {
    tried: Option<Address>,
    number: Option<u64>,
}

/// A snapshot that the store has rejected. The grader does not offer its state again.
#[derive(Debug, Clone)]
struct Rejected {
    snapshot: Arc<Snapshot>,
    due_ms: u64,
    before: Numbers,
}

fn idle(rank: &Rank, turn: &Turn) -> Stage {
    Stage::Idle(Poll::every(Topic::News, rank.setup.spec.settle_ms.max(PAUSE_MAX_MS), turn))
}

fn has_other_parts(rank: &Rank) -> bool {
    rank.is_watched_gang() || rank.folder_ranks() > 1
}

impl Committer {
    pub fn new(rank: &Rank, turn: &Turn) -> Self {
        let memory = Memory { number: rank.setup.resumed, ..Memory::default() };
        Self { stage: idle(rank, turn), memory, began_ms: None, rejected: None, news_ms: None }
    }

    /// `Break` after the last commit of the ended task.
    pub fn advance(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<ControlFlow<()>> {
        self.stage = match &mut self.stage {
            Stage::Idle(_) => self.choose(rank, turn)?,
            Stage::Committing { job, before, nth } => {
                let Break(outcome) = job.advance(&mut self.memory, rank, turn)? else {
                    return Some(Continue(()));
                };
                let (snapshot, before, nth) = (job.snapshot.clone(), *before, nth.clone());
                self.on_outcome(snapshot, before, &outcome, rank, turn);
                self.after_commit(nth, outcome, rank, turn)
            }
            Stage::Retaking { snapshot, failure } => {
                let demand = if snapshot.doubt.is_none() { Demand::Complete } else { Demand::Any };
                if let Ok(Some(again)) = rank.scans.take(Asker::Watch, demand)? {
                    self.commit(again, Try::Retaken)
                } else {
                    rank.account_for_failure(snapshot, failure, turn);
                    idle(rank, turn)
                }
            }
            Stage::Adding(news_ms) => {
                if let Ok(Some(snapshot)) = rank.scans.take(Asker::Watch, Demand::ForOthers)? {
                    rank.queue.add(snapshot, true);
                    self.news_ms = self.news_ms.max(Some(*news_ms));
                }
                idle(rank, turn)
            }
            Stage::LastNews(since_ms) => {
                let news = rank.notes.read(Topic::News, *since_ms, turn)?;
                let news_ms = self.unanswered(news);
                self.news_ms = Some(i64::MAX);
                news_ms.map_or_else(|| idle(rank, turn), Stage::Adding)
            }
            Stage::Leaving(leaving) => {
                if leaving.advance(rank, turn)?.is_continue() {
                    return Some(Continue(()));
                }
                if rank.folder_ranks() > 1 {
                    // No proposal follows.
                    rank.notes.post(Note::Proposal(Proposal::default(), Rotation::default()));
                }
                return Some(Break(()));
            }
        };
        rank.queue.is_committing = matches!(self.stage, Stage::Committing { .. } | Stage::Retaking { .. });
        let is_done = matches!(self.stage, Stage::Leaving(_)) && !has_other_parts(rank);
        Some(if is_done { Break(()) } else { Continue(()) })
    }

    fn choose(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<Stage> {
        let has_ended = rank.end().is_some();
        // The program's own commit may be newer.
        self.rejected.take_if(|_| rank.requests.has_asked);
        if rank.queue.is_empty() {
            return match self.rejected.as_ref().map(|rejected| rejected.due_ms) {
                Some(due_ms) if has_ended || turn.is_due(due_ms) => self.retry(Try::First),
                Some(_) => None,
                None if has_ended => Some(self.leave(rank, turn)),
                None => self.read_news(rank, turn),
            };
        }
        if let (Phase::Running, Some(began_ms)) = (&rank.phase, self.began_ms) {
            turn.until(began_ms + (rank.setup.spec.settle_ms / 2).min(BETWEEN_MAX_MS))?;
        }
        // At the end, the other ranks may have an older save, and not the newest.
        if rank.exited().is_none() {
            rank.queue.skip_older();
        }
        let snapshot = rank.queue.pop()?;
        self.began_ms = Some(turn.now.ms);
        // A complete snapshot makes a rejected one useless, and a doubtful one has to follow it.
        self.rejected.take_if(|it| snapshot.doubt.is_none() || it.snapshot.doubt.is_some());
        self.retry(Try::Before(snapshot.clone())).or_else(|| Some(self.commit(snapshot, Try::First)))
    }

    fn commit(&self, snapshot: Arc<Snapshot>, nth: Try) -> Stage {
        let before = Numbers { tried: self.memory.tried, number: self.memory.number };
        Stage::Committing { job: Box::new(Job::new(snapshot)), before, nth }
    }

    fn retry(&mut self, nth: Try) -> Option<Stage> {
        let Rejected { snapshot, before, .. } = self.rejected.take()?;
        self.memory.tried = before.tried;
        self.memory.number = before.number;
        Some(self.commit(snapshot, nth))
    }

    /// Keeps a snapshot for a retry if the store has rejected it. The try after the end is the last one.
    fn on_outcome(
        &mut self,
        snapshot: Arc<Snapshot>,
        before: Numbers,
        outcome: &Result<(), Failure>,
        rank: &Rank,
        turn: &Turn,
    ) {
        match outcome {
            Ok(()) => self.rejected = None,
            Err(failure)
                if failure.kind.is_rejection() && self.rejected.is_none() && rank.end().is_none() =>
            {
                self.rejected = Some(Rejected { snapshot, due_ms: turn.after(RETRY_AFTER_MS), before });
            }
            // The other ranks have gone on to this snapshot, and do not return to an earlier one.
            Err(_) => drop(self.rejected.take_if(|_| has_other_parts(rank))),
        }
    }

    fn after_commit(
        &self,
        nth: Try,
        outcome: Result<(), Failure>,
        rank: &mut Rank,
        turn: &mut Turn,
    ) -> Stage {
        if let (Stage::Committing { job, .. }, Err(failure)) = (&self.stage, outcome) {
            // A file has changed during its upload, or the last checkpoint lacks one. The folder may still have it.
            if failure.kind == FailureKind::Changed && matches!(nth, Try::First) && rank.queue.is_empty() {
                return Stage::Retaking { snapshot: job.snapshot.clone(), failure };
            }
            rank.account_for_failure(&job.snapshot, &failure, turn);
        }
        if let Try::Before(next) = nth { self.commit(next, Try::First) } else { idle(rank, turn) }
    }

    /// Whether rank 0 takes snapshots for work that only other ranks have.
    fn serves_others(&self, rank: &Rank) -> bool {
        rank.folder_ranks() > 1 && !self.memory.is_alone && !rank.requests.has_asked
    }

    fn unanswered(&self, news: Option<Note>) -> Option<i64> {
        let Some(Note::News(news_ms)) = news else { return None };
        (Some(news_ms) > self.news_ms).then_some(news_ms)
    }

    fn read_news(&mut self, rank: &mut Rank, turn: &mut Turn) -> Option<Stage> {
        let serves_others = self.serves_others(rank);
        let Stage::Idle(poll) = &mut self.stage else { return None };
        if !serves_others {
            return None;
        }
        let news = poll.next(&mut rank.notes, turn)?;
        Some(self.unanswered(news).map_or_else(|| idle(rank, turn), Stage::Adding))
    }

    fn leave(&self, rank: &Rank, turn: &Turn) -> Stage {
        if self.serves_others(rank) && self.news_ms != Some(i64::MAX) {
            return Stage::LastNews(turn.now.ms);
        }
        Stage::Leaving(Leaving::new(self.memory.tried, None, None))
    }
}
