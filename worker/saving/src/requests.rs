//! `muster checkpoint commit`: the program says that its save is complete. With `checkpoint.dir`, the whole folder
//! becomes a snapshot first. A commit continues if the program stops waiting for it.

use crate::commits::{Owner, Part, Source, Submission};
use crate::numbering::{Address, Placement};
use crate::rank::Rank;
use crate::scans::Asker;
use crate::turn::Turn;
use crate::{Action, Demand, Failure, SnapshotError};
use muster_model::training::grade::StepSource;
use std::collections::VecDeque;

/// How often a request tries to find the folder at rest.
const TRIES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

#[derive(Debug, Clone)]
pub struct Request {
    pub id: RequestId,
    pub path: String,
    pub step: u64,
    /// The checkpoint of this rank covers all ranks.
    pub is_single: bool,
    pub timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub step: u64,
    /// What the checkpoint lacks.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Requests {
    /// There was one.
    pub has_asked: bool,
    /// When the last one was committed.
    pub answered_ms: Option<u64>,
    /// Those that wait for a snapshot, and the failed tries of the first.
    waiting: VecDeque<Request>,
    tries: u32,
}

impl Rank {
    pub fn on_request(&mut self, request: Request, turn: &mut Turn) {
        self.requests.has_asked = true;
        if self.is_abandoned {
            return turn.act(Action::Reply { request: request.id, result: Err(Failure::over()) });
        }
        if !self.has_dir() {
            let source = Source::Path { path: request.path.clone(), step: request.step };
            return self.submit(&request, source, request.is_single, turn);
        }
        self.queue.clear();
        if self.setup.rank < self.folder_ranks() {
            return self.requests.waiting.push_back(request);
        }
        // Rank 0 commits for all.
        let committed = Committed { step: request.step, warnings: Vec::new() };
        turn.act(Action::Reply { request: request.id, result: Ok(committed) });
    }

    pub fn advance_requests(&mut self, turn: &mut Turn) -> Option<()> {
        self.requests.waiting.front()?;
        let taken = self.scans.take(Asker::Program, Demand::Declared)?;
        self.requests.tries += 1;
        if matches!(taken, Err(SnapshotError::Changed(_))) && self.requests.tries < TRIES {
            return Some(());
        }
        self.requests.tries = 0;
        let request = self.requests.waiting.pop_front()?;
        match taken {
            Ok(snapshot) => {
                let snapshot = snapshot.expect("a declared save meets its demand");
                let address = Address { step: request.step, revision: 0 };
                let placement = Placement { address, source: StepSource::Program, is_amendment: false };
                let is_single = request.is_single || (self.folder_ranks() == 1 && self.records.has_peers);
                self.submit(&request, Source::Snapshot(Part::whole(snapshot, placement)), is_single, turn);
            }
            Err(SnapshotError::Changed(failure) | SnapshotError::Unreadable(failure)) => {
                turn.act(Action::Reply { request: request.id, result: Err(failure) });
            }
        }
        Some(())
    }

    fn submit(&mut self, request: &Request, source: Source, is_single: bool, turn: &Turn) {
        let owner = Owner::Program(request.id);
        self.commits.submit(Submission::new(owner, source, is_single, request.timeout_ms, turn.now));
    }

    /// Whether the program waits for a commit.
    pub fn has_requests(&self) -> bool {
        !self.requests.waiting.is_empty() || self.commits.has_request()
    }

    /// Whether a commit of the program or of the watch has no outcome yet.
    pub fn has_commits(&self) -> bool {
        !self.requests.waiting.is_empty() || !self.commits.is_idle()
    }

    /// Fails the requests that still wait for a snapshot.
    pub fn end_requests(&mut self, turn: &mut Turn) {
        for request in std::mem::take(&mut self.requests.waiting) {
            turn.act(Action::Reply { request: request.id, result: Err(Failure::over()) });
        }
    }
}
