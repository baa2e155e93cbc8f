//! Decides which saves are complete although they have not settled. A program that saves often never
//! leaves a quiet time, and each of its saves must still be committed before the next one replaces it.
//!
//! Nothing of such a save may be open for writing, and one of these proves that no file is missing:
//!
//! - The save has every file that the last one had, written in the same order, and nothing has changed for
//!   a moment. Before the first commit, `round` tells which files these are.
//! - The program has begun the next save, whose names have a greater number. The next one is better if it is
//!   soon complete too, so this counts only if nothing was committed for `settle`.

use super::{Due, Look, Seen};
use crate::watch::formats::Whole;
use crate::watch::group::{PAUSE, between};
use crate::watch::roles;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use tokio::time::Instant;

impl Seen {
    /// The complete checkpoints, the newest first. `is_late`: nothing could be committed for `settle`.
    pub fn complete(&self, now: Instant, is_late: bool) -> Vec<Due> {
        let settled = self.due(now, false);
        let is_complete = |due: &Due| {
            settled.contains(due) || self.is_usual(due, now, is_late) || (is_late && self.has_next(due))
        };
        self.uncommitted().into_iter().filter(is_complete).collect()
    }

    /// Whether the program has begun the next save after it had finished this one.
    fn has_next(&self, due: &Due) -> bool {
        if matches!(self.whole(due), Whole::No | Whole::Lacks) {
            return false;
        }
        let is_main = |look: &&Look| !look.is_minor && !self.is_restless(look);
        let (mut ended, mut numbers) = (Modified::default(), BTreeMap::new());
        for look in self.looks(due).filter(is_main) {
            ended = ended.max(look.saved.1);
            let greatest: &mut Option<u64> = numbers.entry(look.kind.as_str()).or_default();
            *greatest = look.saved.2.max(*greatest);
        }
        let others = || self.all.iter().filter(|(path, _)| !due.paths.contains(path)).map(|(_, look)| look);
        let is_next = |look: &&Look| {
            let before = numbers.get(look.kind.as_str());
            before.is_some_and(|before| look.saved.2 > *before) && self.counts(look) && look.begun >= ended
        };
        let Some(begun) = others().filter(is_main).filter(is_next).map(|look| look.begun).min() else {
            return false;
        };
        // A program that numbers its files in two ways may have begun only the second half of a save.
        let is_missing = |look: &&Look| {
            look.is_file
                && look.saved.1 <= begun
                && !look.is_done
                && !numbers.contains_key(look.kind.as_str())
        };
        !others().filter(is_main).any(|look| is_missing(&look))
    }

    /// Whether a save has all files that belong to it, as the last one shows.
    fn is_usual(&self, due: &Due, now: Instant, is_late: bool) -> bool {
        let (roles, known) = (self.roles(due), self.known());
        let (Some((since, _)), Some((_, wall))) = (self.settles(due), self.looked) else { return false };
        // Another file may follow that the last saves did not have.
        let is_quiet = is_late || now - since >= PAUSE;
        let is_settled = |at: Modified| between(at, wall) >= self.settle;
        is_quiet && self.whole(due) == Whole::Yes && roles::is_usual(known, &roles, is_settled)
    }
}
