//! Before a program is stopped, its last save is committed, if there is time for this. The program
//! runs on meanwhile.

use super::pace::EVERY_MIN;
use super::seen::Due;
use super::unfinished::Search;
use super::{Watch, When};
use crate::saver::Saver;
use muster_proto::supervise;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A program that has not changed its files for this long is not saving, or it pauses between two
/// files.
pub const QUIET: Duration = Duration::from_secs(2);
/// Time between two looks at a rank that waits for the next checkpoint of its gang.
const GANG_EVERY: Duration = Duration::from_millis(500);

impl Watch {
    /// When to look again at the save for which a stop waits. `None` if all are committed, or if the
    /// newest one cannot settle before `end`. If the program has begun the next one meanwhile, the
    /// stop waits for that too, because it would interrupt it. `step`: the newest committed one.
    fn next_look(&self, step: Option<u64>, end: Instant) -> Option<Instant> {
        // The ranks of a gang commit each step only once, and only if all know it.
        let is_over =
            |newest: &Due| self.is_gang && (newest.number <= step || self.seen.unshared(newest).is_some());
        let newest = self.seen.newest().filter(|newest| !is_over(newest))?;
        let now = Instant::now();
        let (since, settles) = self.seen.settles(&newest)?;
        let is_quiet = now - since >= QUIET;
        // Only a save that lacks files may go on after a pause.
        if is_quiet && settles.is_some_and(|at| at >= end) && self.seen.has_all_files(&newest) {
            return None;
        }
        let soon = now + EVERY_MIN;
        Some(settles.filter(|at| *at > now).map_or(soon, |at| at.min(soon)))
    }
}

impl Saver {
    /// Waits at most until `end` for the commit of the save that the program is making or has just
    /// made. A commit that has begun continues after that.
    pub async fn await_save(self: &Arc<Self>, end: Instant) {
        if self.whose.spec.dir.is_some() {
            let _ = timeout_at(end, self.await_folder(end.into_std())).await;
            return;
        }
        let saver = self.clone();
        let committing = muster_proto::tasks::spawn(async move {
            let unwatched = saver.unwatched.clone();
            tokio::select! {
                // After a panic, the signal and the end of the task still lead to a commit.
                _ = supervise::caught("last_checkpoint", saver.commit_last(end)) => {}
                () = unwatched.cancelled() => {}
            }
        });
        let _ = timeout_at(end, committing).await;
    }

    /// The same for a program that the signal would end at once. If it is a rank of a gang, the
    /// other ranks may be saving already, and their checkpoint would be lost without its part. So
    /// the program also continues until the next checkpoint of the gang is committed.
    pub async fn await_gang(self: &Arc<Self>, end: Instant) {
        self.rhythm.lock().stop(Instant::now());
        loop {
            self.await_save(end).await;
            // A commit that waits for the other ranks can last longer.
            if !timeout_at(end, self.awaits_gang(end)).await.unwrap_or(false) {
                return;
            }
            sleep_until(end.min(Instant::now() + GANG_EVERY)).await;
        }
    }

    /// Whether a rank that is not saving has to wait for the next checkpoint of its gang.
    async fn awaits_gang(&self, end: Instant) -> bool {
        let is_shared = self.has_folder_peers() || {
            let watched = self.watched.lock().await;
            let Some(watch) = watched.as_ref().filter(|watch| watch.is_gang) else { return false };
            watch.seen.newest().is_none_or(|newest| {
                watch.seen.unshared(&newest).is_none() || watch.seen.may_have_step(&newest)
            })
        };
        let now = Instant::now();
        // After the end of its last process, the program saves no more.
        is_shared && now < end && !self.unwatched.is_cancelled() && self.rhythm.lock().is_awaited(now, end)
    }

    async fn commit_last(self: &Arc<Self>, end: Instant) {
        if let Some(watch) = self.watched.lock().await.as_mut() {
            watch.pace.stops(end);
        }
        loop {
            self.commit_watched(When::Running).await;
            // The program has continued during the upload.
            let Some(next) = self.next_look(end).await.filter(|next| *next < end) else { return };
            sleep_until(next).await;
        }
    }

    /// Whether the program is saving or has just saved, so that a signal must wait if that is possible
    /// until `end`. Records the file that it is writing: the signal may interrupt it.
    pub async fn is_saving(self: &Arc<Self>, end: Instant) -> bool {
        if self.whose.spec.dir.is_some() {
            return !self.unwatched.is_cancelled() && self.is_folder_saving(end.into_std()).await;
        }
        // After the end of its last process, the program saves no more.
        !self.unwatched.is_cancelled() && self.next_look(end).await.is_some()
    }

    /// When to look again at the last save. `None` if the program is not saving.
    async fn next_look(&self, end: Instant) -> Option<Instant> {
        let step = self.newest().await;
        let (next, search) = {
            let mut watched = self.watched.lock().await;
            let watch = watched.as_mut()?;
            if let Err(error) = watch.look(&self.whose, When::Running).await {
                watch.on_failed_check(&self.whose, &error);
                return Some(Instant::now() + EVERY_MIN);
            }
            let whose = &self.whose;
            let search = Search {
                pattern: watch.pattern.clone(),
                dir: whose.dir.clone(),
                scratch: whose.root.join("scratch"),
                seen: watch.seen.modified(),
                logs: watch.seen.logs(),
                settle: watch.settle,
                left: end.saturating_duration_since(Instant::now()),
            };
            (watch.next_look(step, end), search)
        };
        let Ok(unfinished) = muster_proto::tasks::blocking(move || search.find()).await else {
            // The program may be saving, and a signal would tear that save.
            return Some(Instant::now() + EVERY_MIN);
        };
        let soon = unfinished.is_some().then(|| Instant::now() + EVERY_MIN);
        *self.unfinished.lock() = unfinished;
        next.or(soon)
    }
}
