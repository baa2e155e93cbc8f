//! Tells a `null` that stands for NaN, as jq writes it, from one in a line without an evaluation. No I/O.

use std::collections::BTreeMap;

const NAMES_MAX: usize = 4 * super::METRICS_MAX;

#[derive(Debug, Default)]
struct Counts {
    numbers: u64,
    nulls: u64,
    /// The nulls before the last number.
    gaps: u64,
}

#[derive(Debug, Default)]
pub struct NullCounts(BTreeMap<String, Counts>);

impl NullCounts {
    fn of(&mut self, name: &str) -> Option<&mut Counts> {
        if self.0.len() < NAMES_MAX && !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), Counts::default());
        }
        self.0.get_mut(name)
    }

    pub fn add_number(&mut self, name: &str) {
        if let Some(counts) = self.of(name) {
            counts.numbers += 1;
            counts.gaps = counts.nulls;
        }
    }

    /// Whether the null stands for a value: the metric has had numbers, and few gaps before or between them.
    pub fn add_null(&mut self, name: &str) -> bool {
        self.of(name).is_some_and(|counts| {
            counts.nulls += 1;
            counts.numbers > 2 * counts.gaps
        })
    }

    /// For a replaced file. It may repeat the lines, and a repeated null is no gap.
    pub fn restarted(mut self) -> Self {
        for counts in self.0.values_mut() {
            *counts = Counts { numbers: u64::from(counts.numbers > 2 * counts.gaps), ..Counts::default() };
        }
        self
    }
}
