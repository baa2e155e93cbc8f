//! How long a reader holds the state. Log entries wait for each hold, and all later readers wait for them, so
//! a long answer is built in slices. Out of scope: what keeps an answer true while the state changes between
//! its slices, which each view knows.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The work of a slice, in visited rows such as workers, ranks or edges.
pub const ROWS_MAX: usize = 2_048;
/// The rows that the document of a job or a task counts for.
pub const DOCUMENT_ROWS: usize = 8;
/// Also ends a slice, because a reader cannot count all work: a note on one task may search all workers.
const TIME_MAX: Duration = Duration::from_millis(10);

/// The budget of one hold. It always has room for one step.
#[derive(Debug, Default)]
pub struct Slice {
    rows: usize,
    /// The end of the first step. That one also prepares what the others share, and would otherwise be the
    /// only step of each slice in a large cluster.
    began: Option<Instant>,
    is_cut: bool,
}

impl Slice {
    /// Whether another step may follow, which counts as one row. Ask only if there is one.
    pub fn admit(&mut self) -> bool {
        let is_late = self.rows > 0 && self.began.get_or_insert_with(Instant::now).elapsed() >= TIME_MAX;
        self.is_cut = match METER.get() {
            Some(meter) => self.rows >= (meter.slice_rows)(),
            None => is_late || self.rows >= ROWS_MAX,
        };
        self.rows += 1;
        !self.is_cut
    }

    /// The next step. `None` after the last one, and if it has to wait for the next slice.
    pub fn next_of<I: ExactSizeIterator>(&mut self, steps: &mut I) -> Option<I::Item> {
        if steps.len() > 0 && self.admit() { steps.next() } else { None }
    }

    /// Counts further rows that a step has visited.
    pub fn spend(&mut self, rows: usize) {
        self.rows += rows;
    }

    /// Whether a step has to wait for the next slice.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }
}

/// Measures each hold in a test.
#[derive(Debug)]
pub struct HoldMeter {
    /// The work that this thread has done so far.
    pub work: fn() -> u64,
    /// Receives the function that has held the state, and its work.
    pub record: fn(&'static str, u64),
    /// Replaces both limits of a slice. With the limit of time, its work would depend on the machine's load.
    pub slice_rows: fn() -> usize,
}

/// Only tests set it.
pub static METER: OnceLock<HoldMeter> = OnceLock::new();

/// The measurement of one hold, which ends when this is dropped.
pub(crate) struct MeasuredHold {
    meter: &'static HoldMeter,
    reader: &'static str,
    work_before: u64,
}

impl MeasuredHold {
    /// `None` without a meter.
    pub fn begin(reader: &'static str) -> Option<Self> {
        METER.get().map(|meter| Self { meter, reader, work_before: (meter.work)() })
    }
}

impl Drop for MeasuredHold {
    fn drop(&mut self) {
        (self.meter.record)(self.reader, (self.meter.work)() - self.work_before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_takes_one_step_of_any_size_and_leaves_the_next() {
        let mut steps = 0..2_u32;
        for (step, is_cut) in [(0, true), (1, false)] {
            let mut slice = Slice::default();
            assert_eq!(slice.next_of(&mut steps), Some(step));
            slice.spend(10 * ROWS_MAX);
            assert_eq!(slice.next_of(&mut steps), None);
            assert_eq!(slice.is_cut(), is_cut);
        }
    }

    #[test]
    fn slice_ends_after_work_that_was_not_counted() {
        let mut slice = Slice { rows: 2, began: Instant::now().checked_sub(TIME_MAX), is_cut: false };
        assert!(!slice.admit());
    }
}
