//! Forgets attempts whose ends are acknowledged, and removes or reuses their directories.

use super::{ActionRunner, Turn};
use muster_model::ids::Token;
use std::time::Duration;
use tokio::time::Instant;

/// How long a release waits for a launch, so that the shim wakes once for both.
const RELEASE_WAITS: Duration = Duration::from_millis(10);

/// Forgotten attempts whose exit records the shim still has.
pub(super) struct Unreleased {
    tokens: Vec<u64>,
    pub due: Instant,
}

impl ActionRunner {
    /// Tells the shim which attempts are forgotten.
    pub fn release(&mut self) {
        if let Some(unreleased) = self.unreleased.take() {
            self.shim.release(unreleased.tokens);
        }
    }

    pub(super) fn release_if_due(&mut self) {
        if self.unreleased.as_ref().is_some_and(|unreleased| unreleased.due <= Instant::now()) {
            self.release();
        }
    }

    pub(super) fn forget(&mut self, token: u64, turn: &mut Turn) {
        let first = || Unreleased { tokens: Vec::new(), due: Instant::now() + RELEASE_WAITS };
        self.unreleased.get_or_insert_with(first).tokens.push(token);
        self.waiting.unstarted.remove(&token);
        self.open_port(token);
        let mut is_untouched = false;
        if let Some(local) = self.attempts.remove(&token) {
            local.ended.cancel();
            is_untouched = local.is_untouched;
        }
        self.preparer.savers.remove(Token(token));
        if self.is_read(token) {
            self.kept_for_readers.insert(token);
        } else if !(is_untouched && self.preparer.dirs.reuse(token)) {
            turn.removed.push(token);
        }
    }

    /// Removes the directories of a forgotten attempt when its logs are no longer needed.
    pub(super) fn remove_if_unread(&mut self, token: u64) {
        if !self.is_read(token) && self.kept_for_readers.remove(&token) {
            self.remove(vec![token]);
        }
    }

    /// Removes directories on a separate thread, because this is slow if a task left many files.
    pub(super) fn remove(&self, tokens: Vec<u64>) {
        if tokens.is_empty() {
            return;
        }
        let (dirs, cache) = (self.preparer.dirs.clone(), self.preparer.cache.clone());
        tokio::task::spawn_blocking(move || {
            for token in tokens {
                if let Err(error) = dirs.remove_after(token, |root| cache.take_back(root)) {
                    tracing::warn!(token, %error, "cannot remove the directories of an attempt");
                }
            }
        });
    }
}
