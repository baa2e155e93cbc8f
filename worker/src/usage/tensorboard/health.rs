//! Until when the event files show a healthy training. Writers flush late, so only the times in the events tell.

use super::TAGS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Health {
    /// When the last value was logged while no metric had stopped being finite, ms since 1970.
    pub good_ms: i64,
    /// The metrics that have had a finite value, and whether the last one is.
    finite: BTreeMap<String, bool>,
}

impl Health {
    pub fn add(&mut self, name: &str, is_finite: bool, logged_ms: i64) {
        if let Some(last) = self.finite.get_mut(name) {
            *last = is_finite;
        } else if is_finite && self.finite.len() < TAGS_MAX {
            self.finite.insert(name.to_owned(), true);
        }
        if is_finite && self.finite.values().all(|last| *last) {
            self.good_ms = self.good_ms.max(logged_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tensorboard_health_ends_when_a_metric_stops_being_finite() {
        let mut health = Health::default();
        for (name, is_finite, ms) in
            [("bleu", false, 1), ("loss", true, 2), ("loss", false, 3), ("lr", true, 4)]
        {
            health.add(name, is_finite, ms);
        }
        assert_eq!(health.good_ms, 2);
    }
}
