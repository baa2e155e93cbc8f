//! Tells a `null` that stands for NaN, as jq writes it, from one in a line without an evaluation. No I/O.

use muster_documents::metric_order::main_losses;
use std::collections::BTreeMap;

const NAMES_MAX: usize = 4 * super::METRICS_MAX;

#[derive(Debug, Default)]
struct Counts {
    numbers: u64,
    nulls: u64,
    /// The nulls before the last number.
    gaps: u64,
    /// A null after the last number has taken the place of a value in a usual line.
    is_nan: bool,
    /// Also in a file that was replaced.
    has_number: bool,
}

#[derive(Debug, Default)]
pub struct NullCounts {
    all: BTreeMap<String, Counts>,
    /// The metrics with a null that stands for a value in the current line.
    of_line: Vec<String>,
}

impl NullCounts {
    fn of(&mut self, name: &str) -> Option<&mut Counts> {
        if self.all.len() < NAMES_MAX && !self.all.contains_key(name) {
            self.all.insert(name.to_owned(), Counts::default());
        }
        self.all.get_mut(name)
    }

    pub fn add_number(&mut self, name: &str) {
        if let Some(counts) = self.of(name) {
            counts.numbers += 1;
            counts.gaps = counts.nulls;
            (counts.is_nan, counts.has_number) = (false, true);
        }
    }

    /// Whether the null stands for a value: the metric has had numbers, and few gaps before or between them.
    pub fn add_null(&mut self, name: &str) -> bool {
        let is_value = self.of(name).is_some_and(|counts| {
            counts.nulls += 1;
            counts.numbers > 2 * counts.gaps
        });
        self.of_line.extend(is_value.then(|| name.to_owned()));
        is_value
    }

    /// Judges the nulls of a line that has numbers for `others`. A line with a much rarer metric is of another
    /// kind: the row of an evaluation has no training loss.
    pub fn end_line(&mut self, others: &[String]) {
        if self.of_line.is_empty() {
            return;
        }
        let rarest = others.iter().filter_map(|name| self.all.get(name)).map(|counts| counts.numbers).min();
        for name in std::mem::take(&mut self.of_line) {
            if let Some(counts) = self.all.get_mut(&name) {
                let lines = counts.numbers + counts.nulls;
                counts.is_nan |= rarest.is_none_or(|numbers| 2 * numbers > lines);
            }
        }
    }

    /// Whether the last value of the metric is a null that means NaN.
    pub fn is_nan(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|counts| counts.is_nan)
    }

    /// The loss, if it has only been null. If another loss has as many numbers, the lines are of an evaluation.
    pub fn null_only_loss(&self) -> Option<&str> {
        let losses = main_losses(self.all.keys().map(String::as_str));
        if losses.iter().any(|name| self.all[*name].has_number) {
            return None;
        }
        let all_losses = self.all.iter().filter(|(name, _)| !main_losses([name.as_str()]).is_empty());
        let numbers = all_losses.map(|(_, counts)| counts.numbers).max()?;
        losses.into_iter().find(|name| self.all[*name].nulls > numbers)
    }

    /// For a replaced file. It may repeat the lines, and a repeated null is no gap.
    pub fn restarted(mut self) -> Self {
        for counts in self.all.values_mut() {
            let numbers = u64::from(counts.numbers > 2 * counts.gaps);
            *counts = Counts { numbers, nulls: 0, gaps: 0, ..*counts };
        }
        self
    }
}
