//! Reads and writes the notes of a gang. Each is a small object of the store, and the last write counts.

use crate::Action;
use crate::turn::{Now, Turn};
use muster_grading::pairing::{Address, Participation, Proposal, RankReport, Rotation, UnpairedSave};
use std::collections::BTreeMap;
use std::ops::Range;

/// The first and the longest pause between two reads of a note, ms.
pub(crate) const PAUSE_MIN_MS: u64 = 100;
pub(crate) const PAUSE_MAX_MS: u64 = 2_000;
/// The pause after a write that has failed, and for how long nothing waits for further ones then, ms.
const RETRY_MS: u64 = 1_000;
const OUTAGE_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Proposal,
    Declined,
    News,
    Unpaired,
    /// Each rank has its own note of these.
    Participation,
    Reports,
    Probe,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// From rank 0.
    Proposal(Proposal, Rotation),
    /// A rank stores no part for this proposal.
    Declined(Address),
    /// The wall time at which a rank had work that no proposal has asked for.
    News(i64),
    Unpaired(UnpairedSave),
    Participation {
        rank: u32,
        participation: Participation,
    },
    Report {
        rank: u32,
        report: RankReport,
    },
    /// It only shows whether the store takes notes.
    Probe {
        rank: u32,
        at_ms: u64,
    },
}

impl Note {
    #[must_use]
    pub fn topic(&self) -> Topic {
        match self {
            Self::Proposal(..) => Topic::Proposal,
            Self::Declined(_) => Topic::Declined,
            Self::News(_) => Topic::News,
            Self::Unpaired(_) => Topic::Unpaired,
            Self::Participation { .. } => Topic::Participation,
            Self::Report { .. } => Topic::Reports,
            Self::Probe { .. } => Topic::Probe,
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Reads {
    /// When the one in progress began.
    running_ms: Option<u64>,
    /// The notes of the last one, and when it began.
    last: Option<(u64, Vec<Note>)>,
}

#[derive(Debug, Clone, Default)]
struct Writes {
    next: Option<Note>,
    running: Option<Note>,
    written: Option<Note>,
    /// When the last one has failed.
    failed_ms: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Notes {
    reads: BTreeMap<Topic, Reads>,
    writes: BTreeMap<Topic, Writes>,
    /// A last save that is announced unless a greater one is, and since when.
    announcing: Option<(UnpairedSave, u64)>,
}

/// Reads a topic again and again.
#[derive(Debug, Clone)]
pub(crate) struct Poll {
    topic: Topic,
    pause_ms: u64,
    next_ms: u64,
}

impl Poll {
    pub fn from(topic: Topic, pause_ms: u64, next_ms: u64) -> Self {
        Self { topic, pause_ms, next_ms }
    }

    pub fn at_once(topic: Topic, pause_ms: u64, turn: &Turn) -> Self {
        Self::from(topic, pause_ms, turn.now.ms)
    }

    pub fn every(topic: Topic, pause_ms: u64, turn: &Turn) -> Self {
        Self::from(topic, pause_ms, turn.after(pause_ms))
    }

    /// Lets the next read begin now, unless one is due already, and goes on with this pause.
    pub fn hurry(&mut self, pause_ms: u64, turn: &Turn) {
        *self = Self::from(self.topic, pause_ms, self.next_ms.min(turn.now.ms));
    }

    /// Makes the following pauses a little longer.
    pub fn slow_down(&mut self) {
        self.pause_ms = (self.pause_ms + self.pause_ms / 4).min(PAUSE_MAX_MS);
    }

    /// Waits for the next read of the notes of these ranks.
    pub fn next_of(&mut self, notes: &mut Notes, ranks: Range<u32>, turn: &mut Turn) -> Option<Vec<Note>> {
        turn.until(self.next_ms)?;
        let read = notes.read_of(self.topic, ranks, self.next_ms, turn)?.to_vec();
        self.next_ms = turn.after(self.pause_ms);
        Some(read)
    }

    /// The same for the one note of a gang. `None` inside if there is none, or if the store does not answer.
    pub fn next(&mut self, notes: &mut Notes, turn: &mut Turn) -> Option<Option<Note>> {
        Some(self.next_of(notes, 0..1, turn)?.pop())
    }
}

impl Notes {
    /// Waits for a read that has begun at `since_ms` or later.
    pub fn read_of(
        &mut self,
        topic: Topic,
        ranks: Range<u32>,
        since_ms: u64,
        turn: &mut Turn,
    ) -> Option<&[Note]> {
        if ranks.is_empty() {
            return Some(&[]);
        }
        let reads = self.reads.entry(topic).or_default();
        match &reads.last {
            Some((begun_ms, notes)) if *begun_ms >= since_ms => return Some(notes),
            _ if reads.running_ms.is_some() => {}
            _ => {
                reads.running_ms = Some(turn.now.ms);
                turn.act(Action::ReadNotes { topic, ranks });
            }
        }
        None
    }

    pub fn read(&mut self, topic: Topic, since_ms: u64, turn: &mut Turn) -> Option<Option<Note>> {
        Some(self.read_of(topic, 0..1, since_ms, turn)?.first().cloned())
    }

    pub fn on_read(&mut self, topic: Topic, notes: Vec<Note>) {
        let reads = self.reads.entry(topic).or_default();
        reads.last = reads.running_ms.take().map(|begun_ms| (begun_ms, notes));
    }

    /// Writes a note once, unless the store has it. A caller that needs it there repeats the call.
    pub fn post(&mut self, note: Note) {
        let writes = self.writes.entry(note.topic()).or_default();
        let is_known = writes.running.as_ref().or(writes.written.as_ref()) == Some(&note);
        writes.next = (!is_known).then_some(note);
    }

    /// The last note of this rank that the store has taken.
    pub fn written(&self, topic: Topic) -> Option<&Note> {
        self.writes.get(&topic)?.written.as_ref()
    }

    /// Posts a note, and waits until the store has it.
    pub fn write(&mut self, note: Note) -> Option<()> {
        let is_written = self.written(note.topic()) == Some(&note);
        self.post(note);
        is_written.then_some(())
    }

    pub fn is_writing(&self, topic: Topic) -> bool {
        self.writes.get(&topic).is_some_and(|writes| writes.running.is_some() || writes.next.is_some())
    }

    /// Whether a write is worth a wait, because the store has not just failed one.
    pub fn is_awaited(&self, topic: Topic, now: Now) -> bool {
        let failed_ms = self.writes.get(&topic).and_then(|writes| writes.failed_ms);
        self.is_writing(topic) && failed_ms.is_none_or(|failed_ms| now.ms >= failed_ms + OUTAGE_MS)
    }

    pub fn is_quiet(&self, now: Now) -> bool {
        self.announcing.is_none() && !self.writes.keys().any(|topic| self.is_awaited(*topic, now))
    }

    /// Tells the other ranks of a last save. If the store does not answer, it takes no parts either.
    pub fn announce(&mut self, save: UnpairedSave, now: Now) {
        self.announcing = Some((save, now.ms));
    }

    pub fn on_written(&mut self, topic: Topic, is_stored: bool, turn: &Turn) {
        let writes = self.writes.entry(topic).or_default();
        let note = writes.running.take();
        writes.failed_ms = (!is_stored).then_some(turn.now.ms);
        if is_stored {
            writes.written = note;
        }
    }

    pub fn advance(&mut self, turn: &mut Turn) -> Option<()> {
        for writes in
            self.writes.values_mut().filter(|writes| writes.running.is_none() && writes.next.is_some())
        {
            if writes.failed_ms.is_none_or(|failed_ms| turn.is_due(failed_ms + RETRY_MS)) {
                writes.running = writes.next.take();
                turn.actions.extend(writes.running.clone().map(Action::WriteNote));
            }
        }
        let (save, since_ms) = self.announcing?;
        let known = self.read(Topic::Unpaired, since_ms, turn)?;
        self.announcing = None;
        if !matches!(known, Some(Note::Unpaired(known)) if known >= save) {
            self.post(Note::Unpaired(save));
        }
        Some(())
    }
}
