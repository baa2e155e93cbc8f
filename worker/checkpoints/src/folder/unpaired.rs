//! Stores the last save of a rank that the other ranks of its gang lack. The rank announces a step for it in a small
//! object of the store, and each rank adds its part when it ends.
//!
//! No rank waits for another one here, because the log keeps the part of an ended rank.

use super::capture::Snapshot;
use super::lead::{LINGER_BRIEFLY, PAUSE_MAX, PAUSE_MIN};
use super::numbering::{Address, Placement};
use super::rank_facts::doubt_of_ranks;
use super::scans::Demand;
use crate::CommitError;
use crate::listing::Held;
use crate::saver::Saver;
use muster_grading::pairing::{Decision, LogRules, Request, UnpairedSave, pair};
use muster_model::training::grade::StepSource;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The name of the object.
const UNPAIRED: &str = "unpaired";
/// The time that a report gets to reach the log. The news that a step waits may be about another rank's part.
const REPORT_TIME: Duration = Duration::from_millis(500);

/// What an ended rank adds to an [`UnpairedSave`].
pub(super) struct LastPart {
    pub snapshot: Arc<Snapshot>,
    placement: Placement,
}

impl Saver {
    /// Tells the other ranks of a save. If the store does not answer, it takes no parts either.
    pub(super) async fn announce_unpaired(&self, save: UnpairedSave) {
        if self.read_note::<UnpairedSave>(UNPAIRED).await < Some(save) {
            self.write_note(UNPAIRED, &save).await;
        }
    }

    /// Commits a save of a rank of a gang with `watch`.
    pub(super) async fn commit_watched_part(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        placement: Placement,
    ) -> Result<(), CommitError> {
        let after = self.folder.status.lock().newest.map(|newest| newest.address);
        let save = UnpairedSave { after, step: placement.address.step, is_step_in_name: true };
        let leaving = async {
            // Most saves are committed sooner, and need no announcement.
            let _ = timeout(PAUSE_MAX, self.unwatched.cancelled()).await;
            self.announce_unpaired(save).await;
            self.unwatched.cancelled().await;
            while !self.must_leave() {
                sleep(PAUSE_MIN).await;
            }
            self.until_reported(placement.address).await
        };
        tokio::select! {
            done = self.commit_snapshot(snapshot, snapshot.content.clone(), placement, false) => done,
            left = leaving => Err(left),
        }
    }

    /// The other ranks may wait for a failed one in a collective, until they hear of its end. It only awaits the
    /// verdict on a part that its next one would replace in the log.
    fn must_leave(&self) -> bool {
        let status = self.folder.status.lock();
        self.has_failed.load(Relaxed)
            && status.ended.is_some()
            && status.queue.iter().all(|it| it.doubt.is_some())
    }

    /// The part that this ended rank owes to an announced save. `tried`: the highest address that it has used.
    pub(super) async fn last_part(self: &Arc<Self>, tried: Option<Address>) -> Option<LastPart> {
        if self.log_rules() != LogRules::KeepsParts {
            return None;
        }
        let save = self.read_note::<UnpairedSave>(UNPAIRED).await?;
        let request = Request::Announced { save, is_whole_folder: self.whose.spec.dir.is_some() };
        let Decision::Store(_) = pair(&self.rank_view(tried).await.facts, request) else { return None };
        let address = Address { step: save.step, revision: 0 };
        let source = if save.is_step_in_name { StepSource::Program } else { StepSource::Counter };
        let placement = Placement { address, source, is_amendment: false };
        match self.snapshot_now(Demand::Any).await {
            Ok(snapshot) => snapshot.map(|snapshot| LastPart { snapshot, placement }),
            Err(error) => {
                tracing::warn!(token = %self.whose.token, %error, "cannot read the last part of a rank");
                None
            }
        }
    }

    /// Stores `content`, which is that of the part or less. `is_unsaved`: it has a save that no checkpoint has.
    pub(super) async fn leave_part(self: &Arc<Self>, part: &LastPart, mut content: Held, is_unsaved: bool) {
        content.doubt = Some(doubt_of_ranks(&part.snapshot));
        let done = tokio::select! {
            done = self.commit_snapshot(&part.snapshot, content, part.placement, false) => done,
            left = self.until_reported(part.placement.address) => Err(left),
        };
        if is_unsaved || !matches!(done, Err(CommitError::Refused(_))) {
            self.report_failure(&part.snapshot, done).await;
        }
    }

    /// Waits until the log has the part that is being committed. Returns why it is no checkpoint yet.
    async fn until_reported(&self, address: Address) -> CommitError {
        let mut stored = Instant::now();
        loop {
            sleep(PAUSE_MIN).await;
            let waits = self.folder.status.lock().awaited.is_some_and(|(awaited, _)| awaited == address);
            let patience = if waits { REPORT_TIME } else { LINGER_BRIEFLY };
            if self.is_uploading() {
                stored = Instant::now();
            } else if stored.elapsed() >= patience {
                return CommitError::Refused(format!(
                    "it is stored, but becomes checkpoint {} only if the other ranks add their parts",
                    address.step
                ));
            }
        }
    }
}
