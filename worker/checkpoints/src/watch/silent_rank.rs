//! A rank that saves nothing while the others wait for its part. Only its own worker can tell it from a
//! rank whose upload is slow, so the leader tells that worker which step waits.

use super::Watch;
use super::reason::saved_in;
use crate::saver::{Saver, Whose};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const REMEDY: &str = "if only rank 0 saves, set `checkpoint.single: true`";
/// Minimum time that a rank has to begin a save which another rank has already stored.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);

impl Watch {
    /// Gives a hint if this rank has no file at all. `awaited`: the step that waits, and since when.
    pub(super) async fn report_silence(&mut self, whose: &Whose, awaited: Option<(u64, Instant)>) {
        let Some((step, since)) = awaited else { return };
        let is_early = since.elapsed() < BEGINS_WITHIN.max(self.settle.saturating_mul(2));
        if !self.is_gang || self.has_found || self.hint.is_some() || is_early {
            return;
        }
        let (dir, rank) = (whose.dir.clone(), whose.rank);
        if muster_proto::tasks::blocking(move || saved_in(&dir).is_none()).await.unwrap_or(false) {
            let remedy = if rank == 0 { "let each rank save" } else { REMEDY };
            let hint = format!(
                "no checkpoint can be committed: step {step} needs a part of each rank, and rank {rank} has \
                 saved nothing; {remedy}"
            );
            self.give_hint(whose, hint).await;
        }
    }
}

impl Saver {
    /// Why the watch commits none of the saves, for the coordinators.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if self.whose.spec.dir.is_some() {
            return self.folder.obstacle();
        }
        let watched = self.watched.try_lock().ok()?;
        watched.as_ref().filter(|watch| !watch.has_committed)?.hint.clone()
    }
}
