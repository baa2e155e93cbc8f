//! What outlasts an attempt, and what the next one gets of it.

use super::Store;
use super::captures::Capture;
use crate::saves::timeline::{File, Folder};
use muster_grading::Habits;
use muster_model::jobs::checkpoint::{Checkpoint, next_resume};

#[derive(Debug, Clone)]
pub struct Durable {
    /// When the next attempt starts, and how many there were before it.
    pub now_ms: i64,
    pub attempts: u64,
    pub kept: Vec<Checkpoint>,
    pub store: Store,
}

/// The disk on which an attempt of a single rank starts.
#[derive(Debug, Clone, Default)]
pub struct Resumed {
    pub checkpoint: Option<Checkpoint>,
    pub folder: Folder,
    pub habits: Habits,
    pub results: Capture,
}

impl Durable {
    pub fn new(store: Store) -> Self {
        Self { now_ms: 0, attempts: 0, kept: Vec::new(), store }
    }

    /// Restores the checkpoint that the log chooses.
    pub fn resume(&self, has_dir: bool) -> Result<Resumed, String> {
        let Some(checkpoint) = next_resume(&self.kept, None, has_dir) else { return Ok(Resumed::default()) };
        let held = self.store.files_of(&checkpoint.parts[0]);
        let mut results = match checkpoint.results_for(0, 1).pop() {
            Some(order) => self.store.recover(order.results)?,
            None => Capture::default(),
        };
        let mut folder = held.folder.clone();
        let placed_ms = self.now_ms - 1;
        for file in folder.values_mut().chain(results.files.values_mut()) {
            *file = File { is_open: false, born_ms: placed_ms, changed_ms: placed_ms, ..*file };
        }
        Ok(Resumed { checkpoint: Some(checkpoint.clone()), folder, habits: held.habits.clone(), results })
    }
}
