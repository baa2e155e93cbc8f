//! Records what has happened to a copy of a local checkpoint. The attempt may have ended long ago, so the
//! worker must be a holder of the part, and needs no live token.

use crate::apply::Apply;
use muster_model::ids::WorkerId;
use muster_model::reply::Reply;
use muster_model::training::copies::{News, PartId};
use muster_model::training::lineage::newest_save;

impl Apply<'_> {
    pub(crate) fn note_copy(&mut self, worker: WorkerId, id: PartId, news: News) -> Reply {
        let (at, rank) = (id.at, id.rank as usize);
        let found = self.state.checkpoints(at).iter().position(|kept| {
            (kept.token, kept.step) == (id.token, id.step)
                && kept
                    .parts
                    .get(rank)
                    .is_some_and(|part| part.copies.holders().any(|it| it.worker == worker))
        });
        let Some(found) = found else { return Reply::Done };
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return Reply::Done };
        let copies = &mut kept[found].parts[rank].copies;
        let holders = copies.holders();
        match news {
            News::Stored => copies.is_pending = false,
            News::Damaged => {
                copies.own.take_if(|holder| holder.worker == worker);
                copies.peer.take_if(|holder| holder.worker == worker);
            }
        }
        let newest = newest_save(kept).map(|newest| newest.step);
        // The leader learns of checkpoints with the changes of their live attempt.
        let token = self.state.attempt_of(at).map(|attempt| attempt.token);
        let live = token.and_then(|token| self.state.live.get_mut(&token).map(|it| it.progress.step()));
        // An attempt that resumes from an older checkpoint still needs it.
        if live.unwrap_or_else(|| self.state.next_resume(at).map(|next| next.step)) == newest {
            self.rotate(at);
        }
        holders.for_each(|holder| self.settle_drain(holder.worker));
        Reply::Done
    }

    /// Ends the waits for uploads whose deadline is over, or whose checkpoint is no longer kept.
    pub(crate) fn settle_drains(&mut self) {
        let workers: Vec<WorkerId> = self.state.workers().map(|worker| worker.id).collect();
        for id in workers {
            self.settle_drain(id);
        }
    }
}
