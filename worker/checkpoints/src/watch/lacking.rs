//! A save that lacks files of the earlier ones. Its program may hang before the next file, for example in a
//! collective, and then time proves nothing. So it counts only once the program has gone on.

use super::seen::Due;
use super::{Watch, When};
use crate::folder::signs::reported_step;
use crate::saver::Whose;
use tokio::task::JoinError;

/// The first such save since the last commit.
#[derive(Debug)]
pub struct Lacking {
    due: Due,
    /// Its last file.
    last: String,
    /// The step in the metrics of the task when it was found.
    reported: Option<u64>,
    /// It has been unchanged for so long that it would have been committed.
    has_lasted: bool,
}

impl Watch {
    /// Removes the newest save from those that are `ready` if it lacks files, and the program has neither
    /// reported a new step nor saved again.
    pub(super) async fn hold_back_lacking(
        &mut self,
        whose: &Whose,
        when: When,
        ready: &mut Vec<Due>,
    ) -> Result<(), JoinError> {
        let Some(newest) = self.seen.newest().filter(|newest| self.seen.lacks(newest).is_some()) else {
            self.lacking = None;
            return Ok(());
        };
        let root = whose.root.clone();
        let reported = muster_proto::tasks::blocking(move || reported_step(&root)).await?;
        let last = self.seen.last_saved(&newest).map(|(path, _)| path.to_owned()).unwrap_or_default();
        let new = || Lacking { due: newest.clone(), last: last.clone(), reported, has_lasted: false };
        let first = self.lacking.get_or_insert_with(new);
        // A directory also changes when it gets another file of the same save.
        let is_overwritten =
            first.last == last && self.seen.files(&newest).iter().any(|(path, ..)| *path == last);
        let is_next =
            first.due.number != newest.number || (is_overwritten && first.due.saved != newest.saved);
        // A program that has missed one file at two saves no longer writes it. A slow look can also find the
        // second one of two usual saves at the same point, so the first must have lasted.
        if is_next && !first.has_lasted {
            *first = new();
        }
        let is_ready = ready.contains(&newest);
        let has_exited = when == (When::Ended { complete: true }) && self.stopped.is_none();
        let has_gone_on = has_exited || first.reported != reported || (is_next && first.has_lasted);
        first.has_lasted |= is_ready && !is_next;
        ready.retain(|due| has_gone_on || *due != newest);
        Ok(())
    }
}
