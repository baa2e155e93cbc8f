//! The checkpoints that are kept besides the newest `checkpoint.keep`.
//!
//! A worker reads the metrics before it reports a save, and the report has the result as a [`Mark`]. So the
//! log entry that would rotate the last good checkpoint away also protects it.

use super::bearing::Bearing;
use super::lineage::best_quality;
use crate::jobs::checkpoint::Checkpoint;
use crate::time::Tick;
use muster_format::Stored;

/// Maximum number of checkpoints of an index that metrics protect.
const PROTECTED_MAX: usize = 6;
/// How many of them may precede metrics that have recovered, such as a gradient norm that overflows at times.
const RECOVERED_MAX: usize = 2;
/// A rank that saves nothing tells of its metrics with its telemetry. This covers three messages, ms.
const HELD_MS: u64 = 15_000;
/// Maximum number of checkpoints that wait for that.
const HELD_MAX: usize = 256;
/// Number of bits in each of the three parts of [`Metrics`].
const PART_BITS: u32 = 21;

/// A set of metrics as a Bloom filter, so that it has a fixed size and the same meaning on all ranks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Metrics {
    bits: u64,
}

impl Metrics {
    #[must_use]
    pub fn of(name: &str) -> Self {
        let hash = blake3::hash(name.as_bytes());
        let bit = |(part, byte): (u32, &u8)| 1_u64 << (part * PART_BITS + u32::from(*byte) % PART_BITS);
        Self { bits: (0..3).zip(hash.as_bytes()).map(bit).sum() }
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.bits == 0
    }

    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { bits: self.bits | other.bits }
    }

    fn without(self, other: Self) -> Self {
        Self { bits: self.bits & !other.bits }
    }

    /// Whether one of these metrics may be in `other`.
    fn overlaps(self, other: Self) -> bool {
        let mut parts = (0..3).map(|part| self.bits & (((1_u64 << PART_BITS) - 1) << (part * PART_BITS)));
        parts.all(|own| own == 0 || own & other.bits != 0)
    }
}

/// What the metrics of a rank say about one of its saves, and where the save stands in the training.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Mark {
    /// The metrics that are not finite.
    pub not_finite: Metrics,
    /// Those that have stopped being finite since the last save, and the first step at which one did.
    pub turned: Metrics,
    pub step: Option<u64>,
    /// The metric of the guard was not finite before this save.
    pub is_spoiled: bool,
    pub has_metrics: bool,
    pub bearing: Bearing,
    /// The outputs that have bytes outside `checkpoint.dir`, which a resume loses. Bit 0 is the task's first one.
    /// Only workers of 0.6.0 set it, because their results do not travel.
    pub begun_outputs: u64,
    /// How long the program ran on from the save to its report. The checkpoint lacks that work.
    pub lag_ms: u64,
}

impl Mark {
    /// The mark of two ranks, or of two metrics.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            not_finite: self.not_finite.with(other.not_finite),
            turned: self.turned.with(other.turned),
            step: self.step.into_iter().chain(other.step).min(),
            is_spoiled: self.is_spoiled || other.is_spoiled,
            has_metrics: self.has_metrics || other.has_metrics,
            bearing: self.bearing.with(other.bearing),
            begun_outputs: self.begun_outputs | other.begun_outputs,
            lag_ms: self.lag_ms.max(other.lag_ms),
        }
    }
}

/// The mark of a checkpoint, and the reasons why it is not rotated away.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Protection {
    pub mark: Mark,
    /// It is the last one from before these metrics stopped being finite.
    pub precedes: Metrics,
    /// Another job continues from it.
    pub is_lent: bool,
    /// Such a metric may still be reported, see [`hold`].
    pub is_held: bool,
    /// It is the furthest one from before a program started over.
    pub is_furthest: bool,
    /// It is the furthest one, and the new run counts its steps from the beginning. It precedes all others
    /// in spite of its step, and no attempt resumes from it.
    pub is_set_aside: bool,
    /// It is set aside because a resume has skipped it, and stays as [`super::lineage`] says.
    pub is_skipped: bool,
    /// A user keeps it with `muster checkpoint pin`.
    pub is_pinned: bool,
    /// It is set aside, and stays for its age as [`super::milestones`] says.
    pub is_milestone: bool,
    /// It is set aside, because the task has replaced or dropped it, and stays only while it is named.
    pub is_retired: bool,
    /// Older checkpoints have left the list while no worker removed their files. A member does that.
    pub has_garbage_before: bool,
    /// Another save of its step was pinned after this one, which keeps the name of the step.
    pub is_first_pin: bool,
    /// A restore has set the pin, because the old cluster had kept the checkpoint for a reason that is lost.
    pub is_pin_of_restore: bool,
}

impl Protection {
    /// Takes the checkpoint out of the line from which attempts resume.
    pub fn set_aside(&mut self) {
        self.is_set_aside = true;
        self.is_skipped = true;
    }

    /// Whether a resume has skipped it, so that it may have work that the task has lost.
    #[must_use]
    pub fn was_passed_over(&self) -> bool {
        self.is_skipped && !self.is_milestone && !self.is_retired
    }
}

impl Checkpoint {
    /// Whether a user, another job or a stored job needs it. It then stays as long as its files exist.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.protection.is_lent || self.holds_its_job() || !self.readers.is_empty()
    }

    /// Whether a pin or a stored job keeps it. Its job then stays in the state, whatever its age.
    #[must_use]
    pub fn holds_its_job(&self) -> bool {
        self.protection.is_pinned || !self.stored_jobs.is_empty()
    }

    /// Whether the rotation leaves it alone.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        let Protection { is_held, is_skipped, is_furthest, precedes, .. } = self.protection;
        self.is_named() || is_held || is_skipped || is_furthest || !precedes.is_empty()
    }
}

/// Protects the last checkpoint before `step`. Returns its position.
pub fn protect_before(kept: &mut [Checkpoint], step: u64, metrics: Metrics) -> Option<usize> {
    let best = best_quality(kept);
    let precedes =
        |it: &Checkpoint| it.step < step && Some(it.quality()) >= best && !it.protection.is_skipped;
    let place = kept.iter().rposition(precedes)?;
    kept[place].protection.precedes = kept[place].protection.precedes.with(metrics);
    Some(place)
}

/// Applies the mark of the newest checkpoint, before the rotation.
pub fn protect(kept: &mut [Checkpoint], keep: usize) {
    let Some((newest, older)) = kept.split_last_mut() else { return };
    let Some(last) = older.last() else { return };
    let (mark, before) = (newest.protection.mark, last.protection.mark);
    // A metric can begin as NaN in this attempt, and have been finite in the one before.
    let mut new = mark.not_finite.without(before.not_finite).without(mark.turned);
    // Metrics and checkpoints may count their steps in different units. Then only their order tells.
    let by_step = mark.step.and_then(|step| protect_before(older, step, mark.turned));
    if by_step.is_none_or(|place| place + keep < older.len()) {
        new = new.with(mark.turned);
    }
    protect_before(older, newest.step, new);
    let protected = older.iter_mut().map(|it| &mut it.protection.precedes).filter(|it| !it.is_empty());
    let (mut lasting, recovered): (Vec<&mut Metrics>, Vec<&mut Metrics>) =
        protected.partition(|it| it.overlaps(mark.not_finite));
    while lasting.len() > PROTECTED_MAX - RECOVERED_MAX {
        // A metric that turns again and again gives way first. Else the oldest ones and the newest stay.
        let repeated = (0..lasting.len()).rfind(|place| lasting[place + 1..].contains(&lasting[*place]));
        let place = repeated.unwrap_or(lasting.len() - 2);
        *lasting.remove(place) = Metrics::default();
    }
    for precedes in recovered.into_iter().rev().skip(RECOVERED_MAX) {
        *precedes = Metrics::default();
    }
}

/// Delays the rotation until late metrics could have arrived, such as those of ranks that save nothing.
pub fn hold(kept: &mut [Checkpoint], keep: usize, now: Tick) {
    let old = kept.len().saturating_sub(keep.max(1));
    for place in 0..old {
        let is_recent = now.since(kept[place + 1].committed.tick) < HELD_MS;
        kept[place].protection.is_held = is_recent && place < HELD_MAX;
    }
}
