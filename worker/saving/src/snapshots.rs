//! The snapshots that wait for a commit. Scans go on during an upload, so the newest complete save is always held.

use crate::turn::Now;
use muster_grading::pairing::{HeldSave, Rotation, SaveId};
use muster_grading::{Candidate, CandidateKind, SaveFacts, Weight};
use muster_model::training::grade::Doubt;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of snapshots that wait for the other ranks of a gang, and the size of their copies beyond two.
const QUEUE_MAX: usize = 16;
const COPIED_MAX: u64 = 1 << 30;

/// The folder at one instant. The caller keeps its files for as long as the machine has a reference to this.
#[derive(Debug)]
pub struct Snapshot {
    /// Later snapshots of one machine have greater numbers.
    pub number: u64,
    pub made_ms: u64,
    pub kind: CandidateKind,
    pub doubt: Option<Doubt>,
    pub weight: Weight,
    pub save: SaveFacts,
    pub id: SaveId,
    /// The files that are not finished, that have changed during their copy, or that had no space for one.
    pub doubtful_files: Vec<String>,
    /// The first thing in the folder that no checkpoint can contain.
    pub lacks: Option<String>,
    /// Only for rank 0 of a gang with `dir`.
    pub rotation: Rotation,
    /// The last scan that it has all of.
    pub scan: u64,
    /// The size of its copies.
    pub copied: u64,
}

impl Snapshot {
    /// The snapshot of a candidate, before its files are held.
    #[must_use]
    pub fn of(candidate: &Candidate, id: SaveId, number: u64, made_ms: u64) -> Self {
        Self {
            number,
            made_ms,
            kind: candidate.kind,
            doubt: candidate.doubt.clone(),
            weight: candidate.weight,
            save: candidate.save.clone(),
            id,
            doubtful_files: candidate.unfinished.iter().cloned().collect(),
            lacks: None,
            rotation: Rotation::default(),
            scan: 0,
            copied: 0,
        }
    }

    pub(crate) fn is_complete_save(&self) -> bool {
        self.kind == CandidateKind::Save && self.doubt.is_none()
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Queue {
    /// The oldest first.
    waiting: VecDeque<Arc<Snapshot>>,
    /// The watch has taken one, and is not done with it.
    pub is_committing: bool,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Snapshot>> {
        self.waiting.iter()
    }

    pub fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Adds a snapshot in place of those that it makes useless. The ranks of a gang need older ones too, because
    /// they may not all have the newest.
    pub fn add(&mut self, snapshot: Arc<Snapshot>, is_gang: bool) {
        self.waiting.retain(|older| {
            let is_same = older.save.serial == snapshot.save.serial;
            if snapshot.doubt.is_none() {
                is_gang && !is_same && older.doubt.is_none()
            } else {
                older.doubt.is_none() || !is_same
            }
        });
        self.waiting.push_back(snapshot);
        while self.waiting.len() > QUEUE_MAX
            || (self.waiting.len() > 2 && self.waiting.iter().map(|it| it.copied).sum::<u64>() > COPIED_MAX)
        {
            // The newest complete one always stays.
            self.waiting.remove(usize::from(self.newest_complete() == Some(0)));
        }
    }

    fn newest_complete(&self) -> Option<usize> {
        self.waiting.iter().rposition(|it| it.doubt.is_none())
    }

    /// Drops the snapshots before the newest complete one.
    pub fn skip_older(&mut self) {
        self.waiting.drain(..self.newest_complete().unwrap_or(0));
    }

    /// Drops this snapshot, and those before it.
    pub fn skip_through(&mut self, snapshot: &Snapshot) {
        self.waiting.retain(|other| other.number > snapshot.number);
    }

    pub fn pop(&mut self) -> Option<Arc<Snapshot>> {
        self.waiting.pop_front()
    }

    /// When a later save had overwritten that of a snapshot, ms since 1970.
    pub fn replaced_ms(&self, snapshot: &Snapshot) -> Option<i64> {
        let own = &snapshot.save;
        let mut saves = self.waiting.iter().filter(|it| it.kind == CandidateKind::Save).map(|it| &it.save);
        saves.find(|it| it.serial > own.serial && it.name == own.name).map(|it| it.ended_ms)
    }

    pub fn held(&self, snapshot: &Snapshot, now: Now) -> HeldSave {
        HeldSave {
            id: snapshot.id.clone(),
            is_doubtful: snapshot.doubt.is_some(),
            age_ms: now.ms.saturating_sub(snapshot.made_ms),
            replaced_ms: self.replaced_ms(snapshot),
        }
    }
}
