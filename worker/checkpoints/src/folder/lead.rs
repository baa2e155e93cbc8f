//! Lets the ranks of a gang commit the same save of `checkpoint.dir`, although the job does not say which of them
//! save. This is the side of rank 0; [`super::follower`] has that of the others.
//!
//! Rank 0 proposes each of its snapshots with a step, in a small object of the store. The log commits the step when
//! all ranks have stored it.

use super::capture::Snapshot;
use super::notes::Rotation;
use super::numbering::{Address, Placement};
use super::rank_facts::doubt_of_ranks;
use super::scans::Demand;
use crate::CommitError;
use crate::listing::Kind;
use crate::saver::Saver;
use muster_grading::CandidateKind;
use muster_grading::pairing::{Bond, Decision, OtherRanks, Participation, Proposal, Request, SaveId, pair};
use muster_model::jobs::image_version::job_pin_key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The first and the longest pause between two reads of an object.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time limit for one read or write.
const CALL_MAX: Duration = Duration::from_secs(5);
/// How long an ended rank waits for the others, unless they have ended in order with a save.
pub(super) const LINGER_BRIEFLY: Duration = Duration::from_secs(5);

/// The names of the objects. One more for each rank says whether it makes no saves.
pub(super) const PROPOSAL: &str = "proposal";
pub(super) const DECLINED: &str = "declined";
/// Changes when another rank has work that no proposal has asked for.
pub(super) const NEWS: &str = "news";

/// The content of [`PROPOSAL`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ProposalNote {
    #[serde(flatten)]
    pub proposal: Proposal,
    #[serde(default)]
    pub rotation: Rotation,
}

/// The content of [`DECLINED`]. A first revision is only its step.
pub(super) fn refusal_of(address: Address) -> serde_json::Value {
    if address.revision == 0 {
        address.step.into()
    } else {
        serde_json::json!([address.step, address.revision])
    }
}

/// What rank 0 remembers.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// The others have ended, and have never saved.
    is_alone: bool,
    /// The last value of [`NEWS`].
    news: Option<i64>,
    /// When the snapshot was made that is stored without the other ranks. Its doubt changes the manifest, so it
    /// may need a second address, which must not be proposed again.
    unpaired: Option<Instant>,
}

impl Saver {
    fn note_key(&self, name: &str) -> String {
        job_pin_key(self.whose.at.job.0, &format!("folder {} {name}", self.whose.token))
    }

    /// `None` if there is no such object, or if the store does not answer. All callers ask again.
    pub(super) async fn read_note<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let bytes = timeout(CALL_MAX, self.store.get_at(&self.note_key(name))).await.ok()?.ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Returns whether the store has it.
    pub(super) async fn write_note(&self, name: &str, note: &(impl Serialize + Sync)) -> bool {
        let Ok(bytes) = serde_json::to_vec(note) else { return false };
        matches!(timeout(CALL_MAX, self.store.put_at(&self.note_key(name), bytes.into())).await, Ok(Ok(())))
    }

    /// Commits a snapshot of rank 0 with the other ranks.
    pub(super) async fn lead(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        placement: Placement,
        leader: &mut Leader,
    ) -> Result<(), CommitError> {
        let mut content = snapshot.content.clone();
        let proposal = self.proposal_of(snapshot, placement);
        if !leader.is_alone && self.has_failed.load(Relaxed) {
            leader.is_alone = self.bond_without_others(&proposal, Duration::ZERO).await == Some(Bond::Alone);
        }
        if !leader.is_alone && leader.unpaired != Some(snapshot.made) {
            let done = tokio::select! {
                done = self.commit_snapshot(snapshot, content.clone(), placement, false) => done,
                why = self.propose(snapshot, proposal.clone()) => Err(CommitError::Refused(why.to_owned())),
            };
            if !matches!(done, Err(CommitError::Refused(_))) {
                return done;
            }
            let is_ending = self.stopped.lock().is_some() || self.unwatched.is_cancelled();
            let patience = if is_ending { PAUSE_MAX } else { Duration::ZERO };
            let Some(bond) = self.bond_without_others(&proposal, patience).await else { return done };
            leader.is_alone = bond == Bond::Alone;
        }
        if !leader.is_alone {
            leader.unpaired = Some(snapshot.made);
            content.doubt = Some(doubt_of_ranks(snapshot));
        }
        self.commit_snapshot(snapshot, content, placement, true).await
    }

    /// How a proposal is stored without the other ranks. `None` if it is not.
    async fn bond_without_others(&self, proposal: &Proposal, patience: Duration) -> Option<Bond> {
        let others = self.others(patience).await;
        match pair(&self.rank_view(None).await.facts, Request::Unanswered { proposal, others }) {
            Decision::Store(part) => Some(part.bond),
            Decision::Wait | Decision::Decline(_) => None,
        }
    }

    fn proposal_of(&self, snapshot: &Snapshot, placement: Placement) -> Proposal {
        let status = self.folder.status.lock();
        Proposal {
            step: Some(placement.address.step),
            revision: placement.address.revision,
            id: snapshot.id.clone(),
            is_addition: snapshot.kind != CandidateKind::Save,
            is_amendment: placement.is_amendment,
            is_doubtful: snapshot.doubt.is_some(),
            makes_saves: status.view.has_saved,
            replaced_ms: status.replaced_ms(snapshot),
        }
    }

    /// Proposes a snapshot. Returns why it cannot become a checkpoint, if that is so.
    async fn propose(&self, snapshot: &Snapshot, proposal: Proposal) -> &'static str {
        let entries =
            snapshot.content.entries.iter().map(|it| (it.path.as_str(), matches!(it.kind, Kind::Dir { .. })));
        let removed = snapshot.content.notes.as_ref().map(|notes| notes.removed.clone()).unwrap_or_default();
        let refusal = proposal.address().map(refusal_of);
        let mut note = ProposalNote { proposal, rotation: Rotation::of(entries, &removed) };
        while !self.write_note(PROPOSAL, &note).await {
            sleep(PAUSE_MAX).await;
        }
        let mut pause = PAUSE_MIN;
        let mut stored = Instant::now();
        loop {
            sleep(pause).await;
            pause = (pause + pause / 4).min(PAUSE_MAX);
            if self.read_note(DECLINED).await == refusal {
                return why_declined(&snapshot.id);
            }
            if note.proposal.replaced_ms.is_none() {
                note.proposal.replaced_ms = self.folder.status.lock().replaced_ms(snapshot);
                if note.proposal.replaced_ms.is_some() && !self.write_note(PROPOSAL, &note).await {
                    note.proposal.replaced_ms = None;
                }
            }
            // The other ranks may wait for this one in a collective, until they hear of its failure.
            if self.is_uploading() || !self.has_failed.load(Relaxed) {
                stored = Instant::now();
            } else if stored.elapsed() > LINGER_BRIEFLY {
                return "this rank has failed before the others had stored the same save";
            }
        }
    }

    /// What the other ranks have said about themselves. Those that have said nothing get `patience` for it.
    async fn others(&self, patience: Duration) -> OtherRanks {
        let began = Instant::now();
        let mut open: Vec<u32> = (1..self.folder.status.lock().ranks).collect();
        loop {
            for rank in std::mem::take(&mut open) {
                match self.read_note::<Participation>(&rank.to_string()).await {
                    Some(Participation::Silent) => {}
                    Some(Participation::Saves) => return OtherRanks::Saving,
                    None if began.elapsed() > patience + CALL_MAX => return OtherRanks::Unknown,
                    None => open.push(rank),
                }
            }
            if open.is_empty() {
                return OtherRanks::Silent;
            }
            if began.elapsed() >= patience {
                return OtherRanks::Unknown;
            }
            sleep(PAUSE_MIN).await;
        }
    }

    /// Waits for `own` news. Meanwhile, rank 0 takes a snapshot if another rank has work to store.
    pub(super) async fn await_news(self: &Arc<Self>, own: impl Future<Output = ()>, leader: &mut Leader) {
        let every = Duration::from_millis(self.whose.spec.settle_ms).max(PAUSE_MAX);
        let is_alone = self.whose.spec.dir.is_none() || leader.is_alone || !self.has_peers();
        if is_alone {
            return own.await;
        }
        if timeout(every, own).await.is_ok()
            || self.has_asked.load(Relaxed)
            || self.folder.status.lock().ranks < 2
        {
            return;
        }
        let news = self.read_note(NEWS).await;
        if news > leader.news && self.add_for_others().await {
            leader.news = news;
        }
    }

    /// Queues the present folder as new work. Returns whether that was possible.
    async fn add_for_others(self: &Arc<Self>) -> bool {
        let Ok(Some(mut snapshot)) =
            self.snapshot_now(Demand::Complete).await.map(|it| it.and_then(Arc::into_inner))
        else {
            return false;
        };
        if snapshot.kind != CandidateKind::Save {
            snapshot.kind = CandidateKind::Progress;
            snapshot.doubt = None;
            snapshot.content.doubt = None;
            snapshot.save.ended_ms = crate::snapshot::scan::now_ms();
        }
        self.folder.status.lock().add(snapshot, true);
        true
    }

    /// Tells the other ranks that no proposal follows.
    pub(super) async fn end_lead(&self) {
        if self.folder.status.lock().ranks > 1 {
            self.write_note(PROPOSAL, &ProposalNote::default()).await;
        }
    }

    /// Whether another rank has told of work that no checkpoint has. It is then queued.
    pub(super) async fn has_last_news(self: &Arc<Self>, leader: &mut Leader) -> bool {
        let is_gang = self.folder.status.lock().ranks > 1;
        if !is_gang || leader.is_alone || self.has_asked.load(Relaxed) {
            return false;
        }
        let news = self.read_note(NEWS).await;
        leader.news.replace(i64::MAX) < news && self.add_for_others().await
    }
}

/// Why a save of rank 0 that another rank has declined is no checkpoint.
fn why_declined(id: &SaveId) -> &'static str {
    if id.step_in_name.is_some() {
        "another rank of the gang has not stored its part of this step"
    } else {
        "another rank of the gang has not made the same save; if the ranks save at different times, put the \
         step in the names, as in `step-500`"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_grading::pairing::UnpairedSave;
    use serde_json::{Value, from_value, json, to_value};

    fn repeated<T: Serialize + DeserializeOwned>(note: &Value) -> Value {
        to_value(from_value::<T>(note.clone()).unwrap()).unwrap()
    }

    #[test]
    fn notes_of_a_gang_have_the_fields_of_0_5_0() {
        let id = json!({
            "told": 5, "number": 5, "counts": {"step-#.pt": 2}, "is_counted": true, "ended_ms": 9_000,
            "idle_ms": 700, "has_data": true, "has_parts": false, "serial": 2,
        });
        let rotation = json!({"steps": {"/step-#.pt": [4, 5]}, "removed": [], "removed_up_to": {}});
        let proposal = json!({
            "step": 5, "revision": 1, "id": id, "is_addition": true, "is_amendment": true, "is_doubtful": false,
            "makes_saves": true, "rotation": rotation, "replaced_ms": 9_500,
        });
        let unpaired = json!({"after": {"step": 4, "revision": 0}, "step": 5, "is_told": true});
        assert_eq!(repeated::<ProposalNote>(&proposal), proposal);
        assert_eq!(repeated::<UnpairedSave>(&unpaired), unpaired);
        assert_eq!(to_value(Participation::Silent).unwrap(), json!(true));
    }
}
