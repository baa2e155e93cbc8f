//! Saves whose names have no step. They get that of the metrics, which may lag behind, so they can have a later
//! state than their step says.

/// Maximum number of saves that are remembered. The first and the newest ones stay.
const SAVES_MAX: usize = 1_024;

#[derive(Debug, Clone)]
struct GuessedSave {
    step: u64,
    ended_ms: i64,
}

#[derive(Debug, Clone, Default)]
pub struct GuessedSaves(Vec<GuessedSave>);

impl GuessedSaves {
    pub(crate) fn add(&mut self, step: u64, ended_ms: i64) {
        if self.0.len() >= SAVES_MAX {
            self.0.remove(1);
        }
        self.0.push(GuessedSave { step, ended_ms });
    }

    /// The first save that had not ended before this time, ms since 1970.
    #[must_use]
    pub fn first_since(&self, since_ms: i64) -> Option<u64> {
        self.0.iter().find(|save| save.ended_ms >= since_ms).map(|save| save.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_save_is_in_doubt_until_a_value_follows_its_end() {
        let mut saves = GuessedSaves::default();
        saves.add(18, 3_000);
        saves.add(29, 6_000);
        assert_eq!([0, 5_900, 6_001].map(|ms| saves.first_since(ms)), [Some(18), Some(29), None]);
    }
}
