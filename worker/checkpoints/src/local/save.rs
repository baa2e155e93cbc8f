//! Saves a part on this worker and on one other. If either is impossible, the part goes to the store, so a
//! reported part always survives the loss of one worker.

use super::link::{Hello, Link};
use super::shelf::{Shelf, remove};
use crate::CommitError;
use crate::listing::Listing;
use crate::manifest::sha256;
use crate::sent::Sent;
use crate::upload::{Have, Stored, What, blocking, store_checkpoint};
use muster_blobs::BlobError;
use muster_model::training::copies::{Copies, Fallback, Question};
use parking_lot::Mutex;
use std::sync::Arc;

impl Shelf {
    /// Like [`store_checkpoint`]. `sent`: the files of the step that the store has.
    pub(crate) async fn save(&self, what: What<'_>, sent: &Mutex<Sent>) -> Result<Stored, CommitError> {
        let of = what.of;
        // 1. Copy the files, because the task may change them after the commit.
        let copied = self.copy_in(what).await;
        self.changed.notify_one();
        let Some(mut stored) = copied? else {
            let stored = store_checkpoint(&self.store, what, Have { sent, bases: &[] }).await?;
            return Ok(fallen_back(stored, Fallback::Disk));
        };
        // 2. Send them to the first peer that takes them.
        let answer = self.ask(Question::Targets(of.into())).await;
        let own = Copies { own: Some(answer.own), ..Copies::default() };
        let hello = Hello { from: answer.own.worker, of, is_push: true };
        for peer in &answer.peers {
            let pushed = async { Link::dial(&self.key, peer, hello).await?.send(&self.dir(of), of).await };
            if let Err(error) = pushed.await {
                tracing::warn!(token = %of.token, step = of.step, peer = peer.address, port = peer.port.port,
                    %error, "cannot copy a checkpoint to another worker; trying the next one or the store");
                continue;
            }
            stored.part.copies = Copies { peer: Some(peer.holder), is_pending: true, ..own };
            return Ok(stored);
        }
        // 3. The store takes the place of the peer. The copy still makes a restart faster.
        match self.store.get_at(&of.manifest_key()).await {
            Ok(before) if sha256(&before) != stored.part.manifest => {
                return Err(CommitError::StepTaken { step: of.step });
            }
            Ok(_) | Err(BlobError::Missing { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if !self.upload(of, stored.part.manifest).await? {
            return Err(CommitError::Changed { path: self.dir(of) });
        }
        stored.part.copies = own;
        Ok(fallen_back(
            stored,
            if answer.peers.is_empty() { Fallback::NoPeer } else { Fallback::PeersFailed },
        ))
    }

    /// `None` if the disk cannot take the copy.
    async fn copy_in(&self, what: What<'_>) -> Result<Option<Stored>, CommitError> {
        let (of, dir, path) = (what.of, what.dir.to_owned(), what.path.to_owned());
        let held = what.held.cloned();
        let listing = move || held.map_or_else(|| Listing::of(&dir, &path).map(Arc::new), Ok);
        let size = move || Ok(listing()?.files().map(|(_, _, stamp)| stamp.size).sum::<u64>());
        let is_repeated = self.has(of);
        if !is_repeated && !self.has_room(blocking(size).await?) {
            return Ok(None);
        }
        let copied = async {
            let local = self.open(of).map_err(BlobError::from)?;
            let sent = Mutex::new(Sent::load(&self.dir(of)));
            sent.lock().begin(of.step);
            store_checkpoint(&local, what, Have { sent: &sent, bases: &[] }).await
        };
        let error = match copied.await {
            // The log may already count on a complete copy.
            Err(error) if !is_repeated => error,
            copied => return copied.map(Some),
        };
        remove(self.dir(of)).await;
        let CommitError::Store(error) = error else { return Err(error) };
        tracing::warn!(token = %of.token, %error, "cannot write a local checkpoint; using the store");
        Ok(None)
    }
}

fn fallen_back(mut stored: Stored, why: Fallback) -> Stored {
    stored.part.copies.fallback = Some(why);
    stored
}
