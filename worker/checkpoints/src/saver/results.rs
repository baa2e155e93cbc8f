//! Runs the captures, uploads and removals of the results of one attempt.

use super::Whose;
use super::task::Equipment;
use super::uploads::COLLECT_PATIENCE;
use crate::CommitError;
use crate::manifest::NamedCapture;
use crate::results::{Captured, ResultsCapturer, ResultsSnapshot, ResultsUploader, store_list};
use crate::snapshot::PauseGate;
use muster_blobs::Store;
use muster_model::training::results::{RankResults, ResultsId, StoredResults};
use muster_proto::tasks::{blocking, spawn};
use muster_saving::results::{self, CaptureOrder};
use muster_saving::{Failure, Summary};
use muster_store::stoppable::with_flag;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The longest wait of a manifest for the capture that runs beside its upload. Most captures find nothing new in less
/// time, and so get no objects that the manifest could name.
const NAME_WITHIN: Duration = Duration::from_millis(50);

pub(super) struct ResultFiles {
    whose: Arc<Whose>,
    store: Store,
    is_over: Arc<AtomicBool>,
    /// A thread has it during a capture. `None` after the end.
    capturer: Arc<Mutex<Option<ResultsCapturer>>>,
    /// The last capture with changes, and the upload of its list.
    newest: Option<(Arc<ResultsSnapshot>, AbortOnDropHandle<()>)>,
    /// An upload or a collection has it.
    uploader: Arc<tokio::sync::Mutex<ResultsUploader>>,
}

/// Tells the manifest of a save which results go with it. A restore from a backup has no other source for that.
#[derive(Debug, Clone)]
pub struct CaptureNamer(watch::Receiver<Summary>);

impl CaptureNamer {
    pub(super) fn new(with: &Equipment) -> Self {
        Self(with.publisher.subscribe())
    }

    /// `None` if the rank has no results.
    pub(crate) async fn name(&self) -> Option<NamedCapture> {
        let mut summary = self.0.clone();
        // A capture without objects counts as lost.
        let _ = timeout(NAME_WITHIN, summary.wait_for(|summary| !summary.is_capturing)).await;
        match summary.borrow().results {
            RankResults::Empty => None,
            RankResults::Pending(id) | RankResults::Stored(StoredResults { id, .. }) => {
                Some(NamedCapture { token: id.token.0, serial: id.serial })
            }
        }
    }
}

/// The messages of the store's errors are those for a save, which is stored in this case.
pub(super) fn failure_of(error: CommitError) -> Failure {
    let message = match &error {
        CommitError::Store(cause) => cause.to_string(),
        other => other.to_string(),
    };
    Failure { message, ..error.into() }
}

impl ResultFiles {
    pub fn new(with: &Equipment, pauses: PauseGate) -> Self {
        Self {
            whose: with.whose.clone(),
            store: with.store.clone(),
            is_over: with.is_over.clone(),
            capturer: Arc::new(Mutex::new(Some(ResultsCapturer::new(&with.whose, pauses)))),
            newest: None,
            uploader: Arc::new(ResultsUploader::new(&with.whose).into()),
        }
    }

    pub fn capture(
        &self,
        order: CaptureOrder,
        is_spoiled: bool,
    ) -> impl Future<Output = io::Result<Captured>> + use<> {
        let (capturer, is_over) = (self.capturer.clone(), self.is_over.clone());
        let capture = move || {
            let mut capturer = capturer.lock();
            let capturer = capturer.as_mut().ok_or(io::ErrorKind::Interrupted)?;
            if is_spoiled {
                capturer.spoiled();
            }
            capturer.capture(&order)
        };
        async move { blocking(move || with_flag(is_over, capture)).await? }
    }

    pub fn on_captured(&mut self, captured: io::Result<Captured>) -> Result<results::Captured, String> {
        Ok(match captured.map_err(|error| error.to_string())? {
            Captured::Empty => results::Captured::Empty,
            Captured::Same => results::Captured::Same,
            Captured::Unsettled => results::Captured::Unsettled,
            Captured::Changed(snapshot) => {
                let (store, whose, listed) = (self.store.clone(), self.whose.clone(), snapshot.clone());
                let listing = spawn(async move {
                    // Without the list, a later attempt owes more files if the upload never ends.
                    if let Err(error) = store_list(&store, &whose, &listed).await {
                        tracing::debug!(token = %whose.token, %error, "cannot store the names of results");
                    }
                });
                self.newest = Some((snapshot, AbortOnDropHandle::new(listing)));
                results::Captured::Changed
            }
        })
    }

    pub fn upload(&self, serial: u64) -> impl Future<Output = Result<StoredResults, CommitError>> + use<> {
        let newest = self.newest.as_ref().map(|(snapshot, _)| snapshot.clone());
        let snapshot = newest.filter(|it| it.id.serial == serial).expect("only the last capture is uploaded");
        let (uploader, store) = (self.uploader.clone(), self.store.clone());
        async move { Box::pin(uploader.lock().await.upload(&store, &snapshot)).await }
    }

    pub fn collect(&self, reported: ResultsId, kept: Vec<ResultsId>) {
        let (uploader, store, token) = (self.uploader.clone(), self.store.clone(), self.whose.token);
        spawn(async move {
            let mut uploader = uploader.lock().await;
            let collected = timeout(COLLECT_PATIENCE, uploader.collect(&store, reported, &kept)).await;
            if !matches!(collected, Ok(Ok(()))) {
                tracing::warn!(%token, ?collected, "cannot remove old results yet; retrying later");
            }
        });
    }

    /// Returns the work that removes all copies.
    pub fn close(&mut self) -> impl FnOnce() + use<> {
        let (capturer, newest) = (self.capturer.clone(), self.newest.take());
        move || drop((capturer.lock().take(), newest))
    }
}
