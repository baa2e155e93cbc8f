//! A rank above 0 of a gang with `checkpoint.dir`. It reads each proposal of rank 0 ([`super::lead`]), and stores the
//! part that [`pair`] selects. Out of scope: the rules of that decision.

use super::capture::Snapshot;
use super::committing::RETRY_AFTER;
use super::lead::{DECLINED, NEWS, PAUSE_MAX, PAUSE_MIN, PROPOSAL, ProposalNote, refusal_of};
use super::notes::Rotation;
use super::numbering::{Address, Placement};
use super::place::Start;
use super::rank_facts::{RankView, doubt_of_ranks, millis};
use super::reason::UnsavedWork;
use super::scans::Demand;
use crate::CommitError;
use crate::listing::{Held, Kind};
use crate::saver::Saver;
use crate::snapshot::scan::now_ms;
use muster_grading::names::FileClass;
use muster_grading::pairing::{
    Bond, Content, Decision, Part, Proposal, RankFacts, RankHistory, Request, SaveId, UnpairedSave, pair,
};
use muster_grading::{CandidateKind, Weight};
use muster_model::training::grade::{DoubtKind, StepSource};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A rank asks for a checkpoint of its own work at most this often.
const NEWS_EVERY: Duration = Duration::from_secs(30);
/// The user hears of old saves on a rank's disk from this number on.
const PILED_UP: usize = 3;

#[derive(Default)]
struct Follower {
    answered: Option<Address>,
    /// The next proposal, and when it was first seen.
    seen: Option<(Address, Instant)>,
    history: RankHistory,
    /// When it last told rank 0 of its own work.
    news_sent: Option<Instant>,
    /// That of the last proposal for which it has stored a part, and the save that it has announced after its end.
    rotation: Rotation,
    announced: Option<UnpairedSave>,
    /// When the store last took a note after the end of the rank.
    probed: Option<Instant>,
    has_warned: bool,
    has_warned_of_lag: bool,
}

impl Saver {
    /// Answers the proposals of rank 0, until this rank has ended.
    pub(super) async fn follow(self: &Arc<Self>) {
        let mut follower = Follower::default();
        follower.history.has_stored_work = self.has_unshared_work().await;
        let mut pause = PAUSE_MIN;
        let mut active: Option<Instant> = None;
        loop {
            let (has_ended, is_member, is_asked) = {
                let status = self.folder.status.lock();
                let has_ended = status.ended.is_some();
                let is_member = self.whose.rank < status.ranks && !self.has_asked.load(Relaxed);
                let is_awaited = status.awaited.map(|(address, _)| address) > follower.answered;
                let has_work = !status.queue.is_empty() || status.view.has_new_work;
                (has_ended, is_member, is_member && (has_work || is_awaited || has_ended))
            };
            if !is_member && has_ended {
                return;
            }
            if has_ended && active.is_none() {
                active = Some(Instant::now());
                follower.news_sent = None;
                pause = PAUSE_MIN;
            }
            if is_member {
                let rank = self.view_of(&follower).await.facts;
                self.tell_rank_0(&mut follower, &rank).await;
                self.warn_of_late_part(&mut follower, &rank).await;
            }
            let note = if is_asked { self.proposal().await } else { None };
            let is_over = note.as_ref().is_some_and(|note| note.proposal.step.is_none());
            if let Some(note) = note.filter(|note| note.proposal.address() > follower.answered)
                && Box::pin(self.answer_proposal(&mut follower, &note)).await
            {
                active = active.map(|_| Instant::now());
                pause = PAUSE_MIN;
                continue;
            }
            if active.is_some() && !is_over && self.outlast_outage(&mut follower).await {
                active = Some(Instant::now());
                continue;
            }
            if let Some(active) = active {
                let rank = self.view_of(&follower).await;
                if !is_over {
                    self.announce_unoffered(&mut follower, &rank.facts).await;
                }
                if is_over || Some(millis(active.elapsed())) >= rank.facts.linger_ms() {
                    return Box::pin(self.leave_gang(&mut follower, rank)).await;
                }
            }
            let news = self.folder.news.notified();
            if !is_asked {
                news.await;
            } else if timeout(pause, news).await.is_err() {
                pause = (pause + pause / 4).min(if has_ended { PAUSE_MIN } else { PAUSE_MAX });
                continue;
            }
            pause = PAUSE_MIN;
        }
    }

    /// Lets an ended rank of a cancelled gang wait while the store takes nothing: no proposal can reach it then, and
    /// the last save needs its part. Returns whether it has waited.
    async fn outlast_outage(&self, follower: &mut Follower) -> bool {
        let is_due = follower.probed.is_none_or(|at| at.elapsed() >= PAUSE_MAX);
        // Local checkpoints need no store.
        if !is_due || self.whose.spec.is_local || !self.is_awaited() {
            return false;
        }
        let probe = format!("{} ended", self.whose.rank);
        let began = Instant::now();
        self.patience.set_lacks_store(true);
        while !self.write_note(&probe, &()).await {
            sleep(PAUSE_MAX).await;
        }
        self.patience.set_lacks_store(false);
        follower.probed = Some(Instant::now());
        began.elapsed() >= PAUSE_MAX
    }

    async fn view_of(&self, follower: &Follower) -> RankView {
        let mut rank = self.rank_view(follower.answered).await;
        rank.facts.history = follower.history.clone();
        rank
    }

    /// Whether this rank has got files back of which rank 0 has no copies. Rank 0 must then not commit alone.
    async fn has_unshared_work(&self) -> bool {
        if !self.whose.spec.is_unmerged || self.whose.resumed.is_none() {
            return false;
        }
        let root = self.whose.root.clone();
        match muster_proto::tasks::blocking(move || Start::read(&root)).await {
            Ok(Ok(start)) => start.own.iter().any(|path| FileClass::of(path) != FileClass::Log),
            // Without the record, the safe answer.
            _ => true,
        }
    }

    /// The newest proposal.
    async fn proposal(&self) -> Option<ProposalNote> {
        let read = self.read_note::<ProposalNote>(PROPOSAL).await;
        let awaited = self.folder.status.lock().awaited.map(|(address, _)| address.step);
        // Local checkpoints go on while the store is down, if the names have the step.
        let is_behind = |note: &ProposalNote| note.proposal.step.is_some() && note.proposal.step < awaited;
        if awaited.is_none() || !self.whose.spec.is_local || !read.as_ref().is_none_or(is_behind) {
            return read;
        }
        let id = SaveId { step_in_name: awaited, ..SaveId::default() };
        let proposal = Proposal { step: awaited, id, ..Proposal::default() };
        Some(ProposalNote { proposal, rotation: Rotation::default() })
    }

    /// Tells rank 0 whether this rank makes saves, and whether it has work for which no proposal comes.
    async fn tell_rank_0(&self, follower: &mut Follower, rank: &RankFacts) {
        if let Some(participation) = rank.participation()
            && Some(participation) != follower.history.reported
            && self.write_note(&self.whose.rank.to_string(), &participation).await
        {
            follower.history.reported = Some(participation);
        }
        if rank.has_unasked_work()
            && follower.news_sent.is_none_or(|at| at.elapsed() >= NEWS_EVERY)
            && self.write_note(NEWS, &now_ms()).await
        {
            follower.news_sent = Some(Instant::now());
        }
    }

    async fn warn_of_late_part(self: &Arc<Self>, follower: &mut Follower, rank: &RankFacts) {
        if !follower.has_warned_of_lag && rank.has_late_part() {
            follower.has_warned_of_lag = true;
            let hint = format!(
                "warning: rank {} has begun to save later than rank 0, so an earlier checkpoint may lack its \
                 part; raise `checkpoint.settle`, or put the rank in the names, as in `rank0.pt`",
                self.whose.rank
            );
            self.tell_user(Self::hint, hint).await;
        }
    }

    async fn announce_unoffered(&self, follower: &mut Follower, rank: &RankFacts) {
        if let Some(save) = rank.announcement()
            && follower.announced.replace(save) != Some(save)
        {
            self.announce_unpaired(save).await;
        }
    }

    /// Stores the folder once more if any rank has a save that the others lack.
    async fn leave_gang(self: &Arc<Self>, follower: &mut Follower, rank: RankView) {
        let is_unsaved = rank.facts.has_unoffered_save();
        if let Some(part) = self.last_part(follower.answered).await {
            let content = self.without_rotated(&part.snapshot, follower).await;
            Box::pin(self.leave_part(&part, content, is_unsaved)).await;
        } else if is_unsaved && let Some(newest) = rank.snapshots.last() {
            let why = "rank 0 has not made the same save".to_owned();
            self.folder.status.lock().unsaved =
                Some(UnsavedWork::Failed { name: newest.save.name.clone(), why });
        }
    }

    /// Returns whether the proposal is answered.
    async fn answer_proposal(self: &Arc<Self>, follower: &mut Follower, note: &ProposalNote) -> bool {
        let proposal = &note.proposal;
        let Some(address) = proposal.address() else { return false };
        let seen = follower.seen.filter(|(seen, _)| *seen == address).map_or_else(Instant::now, |(_, at)| at);
        follower.seen = Some((address, seen));
        let rank = self.view_of(follower).await;
        if address.revision == 0 && Some(address.step) <= rank.facts.steps.committed {
            follower.answered = Some(address);
            return true;
        }
        // 1. Decide.
        let part = match pair(&rank.facts, Request::Proposed { proposal, waited_ms: millis(seen.elapsed()) })
        {
            Decision::Store(part) => part,
            Decision::Wait => return false,
            Decision::Decline(_) => return self.decline(follower, address).await,
        };
        // 2. Get the snapshot. An error can come from a file that the program has just changed.
        let Ok(snapshot) = self.snapshot_of(part, rank).await else { return false };
        let Some(snapshot) = snapshot else { return self.decline(follower, address).await };
        let is_save = snapshot.kind == CandidateKind::Save;
        if is_save && snapshot.doubt.is_none() && part.is_outdated_by_new_save(proposal) {
            // Only a held snapshot has another owner.
            if let Some(save) = Arc::into_inner(snapshot) {
                self.folder.status.lock().add(save, true);
            }
            return false;
        }
        // 3. Store it.
        follower.answered = Some(address);
        follower.history.on_part(part, &snapshot.id, proposal);
        follower.history.has_stored_work |= !is_save && snapshot.weight >= Weight::Rows;
        follower.rotation.clone_from(&note.rotation);
        let mut content = self.without_rotated(&snapshot, follower).await;
        if matches!(part.bond, Bond::Unpaired(_)) {
            content.doubt = Some(doubt_of_ranks(&snapshot));
        }
        // The logs of a rank without saves go with any save.
        content.doubt.take_if(|doubt| doubt.kind == DoubtKind::NoSave && !proposal.is_doubtful);
        self.store_part(&snapshot, content, proposal, address).await;
        true
    }

    /// `None` if the folder is not at rest, although the part needs that.
    async fn snapshot_of(
        self: &Arc<Self>,
        part: Part,
        rank: RankView,
    ) -> std::io::Result<Option<Arc<Snapshot>>> {
        match part.content {
            Content::Held(position) => Ok(Some(rank.snapshots[position].clone())),
            Content::Folder => self.snapshot_now(Demand::Any).await,
            Content::FolderAtRest => self.snapshot_now(Demand::Complete).await,
            Content::Requested(_) => unreachable!("a proposal has no snapshot of this rank"),
        }
    }

    /// Returns whether the store has the refusal.
    async fn decline(&self, follower: &mut Follower, address: Address) -> bool {
        let is_declined = self.write_note(DECLINED, &refusal_of(address)).await;
        if is_declined {
            follower.answered = Some(address);
        }
        is_declined
    }

    async fn store_part(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        content: Held,
        proposal: &Proposal,
        address: Address,
    ) {
        {
            let mut status = self.folder.status.lock();
            status.queue.retain(|other| other.made > snapshot.made);
            status.is_committing = true;
        }
        let placement =
            Placement { address, source: StepSource::Unknown, is_amendment: proposal.is_amendment };
        let done = tokio::select! {
            done = self.commit_part(snapshot, &content, placement) => done,
            () = self.until_withdrawn(address) => Err(CommitError::Refused("the gang has gone on without it".to_owned())),
        };
        if done.as_ref().is_err_and(|error| !matches!(error, CommitError::Refused(_))) {
            self.write_note(DECLINED, &refusal_of(address)).await;
        }
        self.report_failure(snapshot, done).await;
        self.folder.status.lock().is_committing = false;
    }

    /// Commits a part. If the store rejects it, the rank tries again until it has a newer save or must end.
    async fn commit_part(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        content: &Held,
        placement: Placement,
    ) -> Result<(), CommitError> {
        let is_last_try = || {
            let status = self.folder.status.lock();
            let is_stopping = status.stop.is_some_and(|stop| stop.until_ms().is_some());
            is_stopping || status.ended.is_some() || !status.queue.is_empty()
        };
        loop {
            let done = self.commit_snapshot(snapshot, content.clone(), placement, false).await;
            if !matches!(done, Err(CommitError::Store(_))) || is_last_try() {
                return done;
            }
            self.report_failure(snapshot, done).await;
            let rejected = Instant::now();
            while rejected.elapsed() < RETRY_AFTER && !is_last_try() {
                sleep(PAUSE_MIN).await;
            }
        }
    }

    /// Waits until rank 0 has given a proposal up. Its verdict is on the way if it has gone on after a commit.
    async fn until_withdrawn(&self, address: Address) {
        loop {
            sleep(PAUSE_MAX).await;
            let note = self.read_note::<ProposalNote>(PROPOSAL).await;
            if note.is_some_and(|note| note.proposal.address() > Some(address)) {
                return sleep(PAUSE_MAX).await;
            }
        }
    }

    /// The files of a snapshot without those of the saves that rank 0 has removed. Warns if these pile up.
    async fn without_rotated(self: &Arc<Self>, snapshot: &Snapshot, follower: &mut Follower) -> Held {
        let mut content = snapshot.content.clone();
        let mut saves = BTreeSet::new();
        content.entries.retain(|entry| {
            let dropped = follower.rotation.dropped(&entry.path, matches!(entry.kind, Kind::Dir { .. }));
            saves.extend(dropped.filter(|_| matches!(entry.kind, Kind::File { .. })).map(str::to_owned));
            dropped.is_none()
        });
        if let Some(example) = saves.first().filter(|_| saves.len() >= PILED_UP && !follower.has_warned) {
            follower.has_warned = true;
            let hint = format!(
                "warning: rank 0 removes its older saves, but those of rank {} pile up on its disk, such as \
                 {example:?}; checkpoints leave them out; let each worker remove its own before the disk is full",
                self.whose.rank
            );
            self.tell_user(Self::hint, hint).await;
        }
        content
    }
}
