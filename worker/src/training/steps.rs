//! Follows `step` in the metrics file of a task. The values of metrics, and their limits, belong to `usage`.

use super::sign::Interval;
use super::step_clock::{StepBatch, StepClock};
use crate::usage::records::{self, Record};
use muster_format::Stored;
use std::fs::File;
use std::os::unix::fs::FileExt;

/// A sample reads only the newest bytes, and counts only the newest steps.
const READ_MAX: u64 = 1 << 20;
const LINES_MAX: usize = 32;
/// Number of bytes before the offset that show whether the file was replaced.
const SEEN: u64 = 4 << 10;
/// The time for a step is the median of this many samples, so that an evaluation does not change it.
const TIMES_MAX: usize = 7;
/// A step that the program has printed can reach the metrics file this much later, ms.
const COPIED_MS: u64 = 3_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Steps {
    offset: u64,
    /// The hash of the bytes before `offset`.
    seen: u64,
    /// The bits of the last two different steps. Processes that hang together can be one step apart, so
    /// a repetition of either is no progress. Any other step is, also a lower one.
    last: Option<u64>,
    before: Option<u64>,
    /// When `last` was written, boot time in ms.
    written: u64,
    times_us: Vec<u64>,
    pub clock: StepClock,
}

impl Steps {
    /// Reads the new lines. Returns when a new step was written, if there is one.
    pub fn read(&mut self, file: &File, interval: Interval) -> Option<u64> {
        let found = file.metadata().ok()?;
        let steps = self.new_steps(file, found.len())?;
        let (earlier, mut is_new, mut went_back) = (self.step(), false, false);
        for step in steps[steps.len().saturating_sub(LINES_MAX)..].iter().copied() {
            let bits = Some(step.to_bits());
            if bits != self.last && bits != self.before {
                went_back |= self.last.is_some_and(|last| step < f64::from_bits(last));
                (self.before, self.last, is_new) = (self.last, bits, true);
            }
        }
        let at = is_new.then(|| interval.written(&found))?;
        // Other metrics of the last known step may come first.
        let oldest = steps.iter().map(|step| *step as u64).find(|step| *step > 0 && Some(*step) != earlier);
        if let Some(newest) = self.step() {
            let at = Interval { from: interval.from.saturating_sub(COPIED_MS), ..interval }.written(&found);
            self.clock.add(StepBatch { oldest: oldest.unwrap_or(newest), newest, at });
        }
        let took_us = at.saturating_sub(std::mem::replace(&mut self.written, at)).saturating_mul(1_000);
        let made = self.step().zip(earlier).map_or(0, |(step, earlier)| step.saturating_sub(earlier));
        self.times_us.extend(took_us.checked_div(made).filter(|_| !went_back));
        self.times_us.drain(..self.times_us.len().saturating_sub(TIMES_MAX));
        Some(at)
    }

    /// An object without its end is read again by the next call.
    fn new_steps(&mut self, file: &File, length: u64) -> Option<Vec<f64>> {
        let between = |from: u64, to: u64| {
            let mut bytes = vec![0u8; usize::try_from(to.checked_sub(from)?).ok()?];
            file.read_exact_at(&mut bytes, from).ok().map(|()| bytes)
        };
        let hash_before = |offset: u64| {
            let hash = blake3::hash(&between(offset.saturating_sub(SEEN), offset)?);
            hash.as_bytes().first_chunk().copied().map(u64::from_le_bytes)
        };
        let offset = if hash_before(self.offset) == Some(self.seen) { self.offset } else { 0 };
        let from = offset.max(length.saturating_sub(READ_MAX));
        let bytes = between(from, length).filter(|bytes| !bytes.is_empty())?;
        let mut steps = Vec::new();
        let mut rest = bytes.as_slice();
        while let Some((record, used)) = records::first(rest, false) {
            if let Record::Object(object) = record {
                steps.extend(records::step(&object));
            }
            rest = &rest[used..];
        }
        self.offset = length - rest.len() as u64;
        self.seen = hash_before(self.offset).unwrap_or(0);
        Some(steps)
    }

    /// The last new step, without its fraction.
    pub fn step(&self) -> Option<u64> {
        self.last.map(|bits| f64::from_bits(bits) as u64)
    }

    pub fn step_us(&self) -> Option<u64> {
        let mut times = self.times_us.clone();
        times.sort_unstable();
        times.get(times.len().saturating_sub(1) / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn at(now: u64) -> Interval {
        Interval { from: now, now }
    }

    #[test]
    fn step_is_progress_unless_it_is_repeated() {
        let (mut file, mut steps) = (tempfile::tempfile().unwrap(), Steps::default());
        let flood = format!("{}\n{{\"step\": 3}}\n", "x".repeat(2 << 20));
        for (text, is_new, step) in [
            ("{\"loss\": 1}\n{\"step\": \"a\"}\n", false, None),
            ("{\"step\": 4}\n{\"step\": 5, \"loss\": NaN}\n", true, Some(5)),
            ("{\"step\": 5}\n{\"step\": 4}\n", false, Some(5)),
            ("{\"step\": 1", false, Some(5)),
            ("0}\n", true, Some(10)),
            ("", false, Some(10)),
            ("{\"step\": 0}\n", true, Some(0)),
            ("{\"step\": 0.5}\n", true, Some(0)),
            (flood.as_str(), true, Some(3)),
            ("{'step': 6}{\n \"step\": \"7\"\n}{step: 8}", true, Some(8)),
            ("", false, Some(8)),
        ] {
            file.write_all(text.as_bytes()).unwrap();
            assert_eq!((steps.read(&file, at(1)).is_some(), steps.step()), (is_new, step), "{text:.40}");
        }
    }

    #[test]
    fn step_time_of_an_overwritten_file_ignores_a_pause() {
        let (file, mut steps) = (tempfile::tempfile().unwrap(), Steps::default());
        for (now, step) in [(1_000, 10), (2_000, 20), (3_000, 30), (90_000, 40)] {
            file.write_all_at(format!("{{\"step\": {step}}}\n").as_bytes(), 0).unwrap();
            assert_eq!(steps.read(&file, at(now)), Some(now));
        }
        assert_eq!(steps.step_us(), Some(100_000));
    }
}
