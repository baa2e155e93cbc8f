//! A rank above 0 of a gang with `checkpoint.dir`. It answers each proposal of rank 0 ([`super::lead`]): it stores
//! its own snapshot of the same save, waits if it lags, and declines if it has passed it. A rank that makes no saves
//! stores its folder as it is.

use super::Status;
use super::capture::Snapshot;
use super::committing::RETRY_AFTER;
use super::identity::SaveId;
use super::lead::{DECLINED, LINGER_BRIEFLY, NEWS, PAUSE_MAX, PAUSE_MIN, PROPOSAL, Proposal, refusal_of};
use super::looks::Demand;
use super::numbering::{Address, Placement};
use super::place::Start;
use super::reason::UnsavedWork;
use super::unpaired::UnpairedSave;
use crate::CommitError;
use crate::listing::{Held, Kind};
use crate::saver::Saver;
use crate::snapshot::scan::now_ms;
use muster_grading::names::FileClass;
use muster_grading::{CandidateKind, End, Manner, PATIENCE};
use muster_model::training::grade::{Doubt, DoubtKind, StepSource};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long a rank that has ended in order with a save waits for rank 0 to propose it.
const LINGER: Duration = Duration::from_secs(60);
/// Minimum time for which a rank that has never saved may be about to, and for which one that has may lag.
const FIRST_LAG_MIN: Duration = Duration::from_secs(2);
const LAG_MIN: Duration = Duration::from_secs(10);
/// How long first saves must stay the only ones, if nothing else shows that they belong together.
const FIRST_REST: Duration = Duration::from_secs(2);
/// A rank asks for a checkpoint of its own work at most this often.
const NEWS_EVERY: Duration = Duration::from_secs(30);
/// The user hears of old saves on a rank's disk from this number on.
const PILED_UP: usize = 3;

/// What a rank does about a proposal.
enum Answer {
    /// It has the same save.
    Offer(Arc<Snapshot>),
    /// It stores its folder as it is, which goes with that of rank 0 unless the rank is in the middle of a save.
    Present,
    /// The same, although its folder does not go with that of rank 0.
    Doubtful,
    Decline,
    Wait,
}

#[derive(Default)]
struct Follower {
    answered: Option<Address>,
    /// The next proposal, and when it was first seen.
    seen: Option<(Address, Instant)>,
    /// The serial of its last offered save, and the save of rank 0 that went with it.
    offered: Option<(u64, SaveId)>,
    /// The last save of rank 0 in which it has taken no part.
    skipped: Option<SaveId>,
    /// Whether rank 0 has been told that it makes no saves, and when it last told of its own work.
    told_silent: Option<bool>,
    told_news: Option<Instant>,
    /// The last proposal for which it has stored a part, and the save that it has announced after its end.
    joined: Proposal,
    announced: Option<UnpairedSave>,
    has_stored_work: bool,
    has_warned: bool,
    has_warned_of_lag: bool,
}

impl Saver {
    /// Answers the proposals of rank 0, until this rank has ended.
    pub(super) async fn follow(self: &Arc<Self>) {
        let has_stored_work = self.has_unshared_work().await;
        let mut follower = Follower { has_stored_work, ..Follower::default() };
        let mut pause = PAUSE_MIN;
        let mut active: Option<Instant> = None;
        loop {
            let (ended, is_member, is_asked) = {
                let status = self.folder.status.lock();
                let is_member = self.whose.rank < status.ranks && !self.has_asked.load(Relaxed);
                let is_awaited = status.awaited.map(|(address, _)| address) > follower.answered;
                let has_work = !status.queue.is_empty() || status.view.has_new_work;
                (status.ended, is_member, is_member && (has_work || is_awaited || status.ended.is_some()))
            };
            if !is_member && ended.is_some() {
                return;
            }
            if ended.is_some() && active.is_none() {
                active = Some(Instant::now());
                follower.told_news = None;
                pause = PAUSE_MIN;
            }
            if is_member {
                self.tell_rank_0(&mut follower, ended).await;
                self.warn_of_late_part(&mut follower).await;
            }
            let proposal = if is_asked { self.proposal().await } else { None };
            let is_over = proposal.as_ref().is_some_and(|proposal| proposal.step.is_none());
            if let Some(proposal) = proposal.filter(|it| it.address() > follower.answered)
                && Box::pin(self.answer_proposal(&mut follower, &proposal)).await
            {
                active = active.map(|_| Instant::now());
                pause = PAUSE_MIN;
                continue;
            }
            if ended.is_some() && !is_over {
                self.announce_unoffered(&mut follower).await;
            }
            if let Some((end, active)) = ended.zip(active)
                && (is_over || active.elapsed() >= self.linger(end, &follower))
            {
                return Box::pin(self.leave_gang(&mut follower)).await;
            }
            let news = self.folder.news.notified();
            if !is_asked {
                news.await;
            } else if timeout(pause, news).await.is_err() {
                pause = (pause + pause / 4).min(if ended.is_some() { PAUSE_MIN } else { PAUSE_MAX });
                continue;
            }
            pause = PAUSE_MIN;
        }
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
    async fn proposal(&self) -> Option<Proposal> {
        let read = self.read_note::<Proposal>(PROPOSAL).await;
        let awaited = self.folder.status.lock().awaited.map(|(address, _)| address.step);
        // Local checkpoints go on while the store is down, if the names have the step.
        let is_hidden =
            self.whose.spec.is_local && read.as_ref().is_none_or(|it| it.step.is_some() && it.step < awaited);
        match awaited.filter(|_| is_hidden) {
            Some(step) => Some(Proposal {
                step: Some(step),
                id: SaveId { told: Some(step), ..SaveId::default() },
                ..Proposal::default()
            }),
            None => read,
        }
    }

    /// Tells rank 0 whether this rank makes saves, and whether it has work for which no proposal comes.
    async fn tell_rank_0(&self, follower: &mut Follower, ended: Option<End>) {
        let settle = Duration::from_millis(self.whose.spec.settle_ms);
        let (is_silent, has_news) = {
            let status = self.folder.status.lock();
            let view = &status.view;
            let is_writing =
                view.has_round || status.queue.iter().any(|it| it.save.has_data) || view.has_new_work;
            let has_shown = follower.skipped.is_some()
                || self.whose.resumed.is_some()
                || ended.is_some_and(|end| end.manner == Manner::Finished);
            let has_saved = follower.offered.is_some() || follower.has_stored_work || view.has_recurring_data;
            let is_saver = has_saved || is_writing;
            let is_silent = (is_saver || has_shown || follower.told_silent.is_some()).then_some(!is_saver);
            let is_unasked = |it: &Arc<Snapshot>| {
                follower.offered.is_none() && it.save.has_data && it.made.elapsed() >= settle * 2
            };
            (is_silent, view.has_new_work || status.queue.iter().any(is_unasked))
        };
        if let Some(is_silent) = is_silent.filter(|_| is_silent != follower.told_silent)
            && self.write_note(&self.whose.rank.to_string(), &is_silent).await
        {
            follower.told_silent = Some(is_silent);
        }
        if has_news
            && follower.told_news.is_none_or(|at| at.elapsed() >= NEWS_EVERY)
            && self.write_note(NEWS, &now_ms()).await
        {
            follower.told_news = Some(Instant::now());
        }
    }

    /// Tells the user if this rank saves after all, although it has answered as one that makes no saves.
    async fn warn_of_late_part(self: &Arc<Self>, follower: &mut Follower) {
        let Some(skipped) = follower.skipped.as_ref().filter(|_| !follower.has_warned_of_lag) else { return };
        let is_late = self.folder.status.lock().queue.iter().any(|it| it.id.is_part_like(skipped));
        if is_late {
            follower.has_warned_of_lag = true;
            let hint = format!(
                "warning: rank {} has begun to save later than rank 0, so an earlier checkpoint may lack its \
                 part; raise `checkpoint.settle`, or put the rank in the names, as in `rank0.pt`",
                self.whose.rank
            );
            self.tell_user(Self::hint, hint).await;
        }
    }

    /// How long this rank waits for rank 0 after its end.
    fn linger(&self, end: End, follower: &Follower) -> Duration {
        let status = self.folder.status.lock();
        let newest = status.queue.back();
        let has_saved_for_end =
            newest.is_some_and(|it| end.signalled_ms.is_none_or(|at_ms| it.save.ended_ms >= at_ms));
        let has_work = newest.is_some() || status.view.has_new_work;
        match end.manner {
            Manner::Finished | Manner::Stopped if has_saved_for_end => LINGER,
            _ if has_work => LINGER_BRIEFLY,
            // The others hear of a failure only after this wait.
            _ if self.has_failed.load(Relaxed) || follower.told_silent == Some(true) => Duration::ZERO,
            _ => LINGER_BRIEFLY,
        }
    }

    /// The newest save that no proposal has asked for.
    fn unoffered(&self, follower: &Follower) -> Option<Arc<Snapshot>> {
        self.folder.status.lock().queue.back().filter(|_| follower.told_silent != Some(true)).cloned()
    }

    /// Names a step for that save. Rank 0 may still propose it, but may also end at any moment.
    async fn announce_unoffered(&self, follower: &mut Follower) {
        let Some(newest) = self.unoffered(follower).filter(|_| self.keeps_unpaired()) else { return };
        let used = self.newest().await.max(follower.answered.map(|address| address.step));
        let told = newest.save.told.filter(|told| Some(*told) > used);
        let next = used.max(self.whose.highest_kept).map_or(0, |step| step.saturating_add(1));
        let save = UnpairedSave {
            after: self.newest_address(),
            step: told.unwrap_or(next),
            is_told: told.is_some(),
        };
        if follower.announced.replace(save) != Some(save) {
            self.announce_unpaired(save).await;
        }
    }

    /// Stores the folder once more if any rank has a save that the others lack.
    async fn leave_gang(self: &Arc<Self>, follower: &mut Follower) {
        let unoffered = self.unoffered(follower);
        if let Some(part) = self.last_part(follower.answered).await {
            let joined = std::mem::take(&mut follower.joined);
            let content = self.without_rotated(&part.snapshot, &joined, follower).await;
            Box::pin(self.leave_part(&part, content, unoffered.is_some())).await;
        } else if let Some(newest) = unoffered {
            let why = "rank 0 has not made the same save".to_owned();
            self.folder.status.lock().unsaved =
                Some(UnsavedWork::Failed { name: newest.save.name.clone(), why });
        }
    }

    /// Returns whether the proposal is answered.
    async fn answer_proposal(self: &Arc<Self>, follower: &mut Follower, proposal: &Proposal) -> bool {
        let Some(address) = proposal.address() else { return false };
        let seen = follower.seen.filter(|(seen, _)| *seen == address).map_or_else(Instant::now, |(_, at)| at);
        follower.seen = Some((address, seen));
        if address.revision == 0 && Some(address.step) <= self.newest().await {
            follower.answered = Some(address);
            return true;
        }
        let answer = self.answer_to(follower, proposal, seen.elapsed());
        let snapshot = match &answer {
            Answer::Wait => return false,
            Answer::Decline => None,
            Answer::Offer(snapshot) => Some(snapshot.clone()),
            Answer::Present | Answer::Doubtful => {
                let is_any =
                    proposal.is_doubtful || matches!(answer, Answer::Doubtful) || !proposal.is_addition;
                // An error can come from a file that the program has just changed.
                let Ok(snapshot) =
                    self.snapshot_now(if is_any { Demand::Any } else { Demand::Complete }).await
                else {
                    return false;
                };
                snapshot
            }
        };
        let Some(snapshot) = snapshot else {
            let is_declined = self.write_note(DECLINED, &refusal_of(address)).await;
            follower.answered = Some(address).filter(|_| is_declined).or(follower.answered);
            return is_declined;
        };
        if is_outdated(&answer, proposal, snapshot.kind) && snapshot.doubt.is_none() {
            // Only an offered snapshot has another owner.
            if let Some(save) = Arc::into_inner(snapshot) {
                self.folder.status.lock().add(save, true);
            }
            return false;
        }
        follower.answered = Some(address);
        follower.has_stored_work |=
            snapshot.kind != CandidateKind::Save && snapshot.weight >= muster_grading::Weight::Rows;
        let mut content = self.without_rotated(&snapshot, proposal, follower).await;
        match answer {
            Answer::Offer(_) => {
                follower.offered = Some((snapshot.save.serial, proposal.id.clone()));
                if self.has_never_met(&snapshot, proposal) {
                    content.doubt = Some(Doubt { kind: DoubtKind::Ranks, file: snapshot.save.name.clone() });
                }
            }
            Answer::Doubtful => {
                content.doubt = Some(Doubt { kind: DoubtKind::Ranks, file: snapshot.save.name.clone() })
            }
            _ if follower.offered.is_none() && !proposal.is_addition => {
                follower.skipped = Some(proposal.id.clone())
            }
            _ => {}
        }
        // The logs of a rank without saves go with any save.
        content.doubt.take_if(|doubt| doubt.kind == DoubtKind::NoSave && !proposal.is_doubtful);
        follower.joined.clone_from(proposal);
        self.store_part(&snapshot, content, proposal, address).await;
        true
    }

    /// Whether one of the two saves of a new checkpoint was overwritten before the other one was complete.
    fn has_never_met(&self, own: &Snapshot, proposal: &Proposal) -> bool {
        let replaced_ms = self.folder.status.lock().replaced_ms(own);
        let is_apart = proposal.id.has_missed(replaced_ms) || own.id.has_missed(proposal.replaced_ms);
        is_apart && proposal.revision == 0 && self.rules().saves_are_graded()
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
            if self.read_note::<Proposal>(PROPOSAL).await.is_some_and(|it| it.address() > Some(address)) {
                return sleep(PAUSE_MAX).await;
            }
        }
    }

    /// `waited`: since this rank has known the proposal.
    fn answer_to(&self, follower: &Follower, proposal: &Proposal, waited: Duration) -> Answer {
        let id = &proposal.id;
        let settle_ms = self.whose.spec.settle_ms;
        let settle = Duration::from_millis(settle_ms);
        let status = self.folder.status.lock();
        let view = &status.view;
        let is_graded = self.rules().saves_are_graded();
        let same = status.queue.iter().rev().find(|it| {
            id.is_save()
                && it.id.compare(id, settle_ms) == Ordering::Equal
                && (it.id.has_data || !id.has_data)
        });
        if let Some(same) = same.filter(|same| same.doubt.is_none() || (is_graded && !proposal.is_addition)) {
            return Answer::Offer(same.clone());
        }
        if let Some(answer) = answer_to_first(&status, proposal, waited, settle_ms) {
            return answer;
        }
        let own = view.save.as_ref();
        // It has given its part of this save already, and has made no other since.
        let is_offered = follower.offered.as_ref().is_some_and(|(serial, with)| {
            own.is_some_and(|(own, _)| own == serial)
                && (proposal.is_addition || with.compare(id, settle_ms) == Ordering::Equal)
        });
        let is_saver = view.has_recurring_data
            || id.has_parts
            || own.is_some_and(|(_, own)| own.told.is_some() || own.shares_role(id))
            || follower.offered.as_ref().is_some_and(|(_, with)| with.shares_role(id));
        let has_ended = status.ended.is_some();
        let do_both_save = is_saver && (id.is_save() || proposal.makes_saves);
        let is_unchanged = own.is_none() && proposal.is_addition;
        if (is_offered && !view.has_round) || (proposal.is_addition && !do_both_save) || is_unchanged {
            return Answer::Present;
        }
        if proposal.is_doubtful {
            return Answer::Present;
        }
        let is_overdue = waited >= settle.saturating_mul(PATIENCE as u32).max(LAG_MIN);
        if is_saver {
            let has_passed = own.is_some_and(|(_, own)| own.compare(id, settle_ms) == Ordering::Greater);
            let is_stuck = is_overdue && !view.has_round && is_graded;
            // No better snapshot follows the end, and a refusal would discard the work of both ranks.
            let is_last_chance = has_ended && (!has_passed || status.complete_step.is_none());
            if is_last_chance && is_graded && proposal.revision == 0 {
                return Answer::Doubtful;
            }
            if proposal.is_addition || has_passed || has_ended {
                return Answer::Decline;
            }
            return if is_stuck { Answer::Doubtful } else { Answer::Wait };
        }
        // A rank that is about to make its first save looks like one that never saves.
        let lag = if status.stop.is_some() { FIRST_LAG_MIN } else { settle.max(FIRST_LAG_MIN) };
        let is_known = follower.skipped.as_ref().is_some_and(|skipped| skipped.shares_role(id))
            || follower.told_silent == Some(true) && self.whose.resumed.is_some();
        if has_ended && self.has_failed.load(Relaxed) && !is_known {
            return if is_graded { Answer::Doubtful } else { Answer::Decline };
        }
        let is_saving = view.has_round && !has_ended && !(is_overdue && is_graded);
        let may_begin = !is_known && !has_ended && waited < lag;
        if is_saving || may_begin { Answer::Wait } else { Answer::Present }
    }

    /// The files of a snapshot without those of the saves that rank 0 has removed. Warns if these pile up.
    async fn without_rotated(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        proposal: &Proposal,
        follower: &mut Follower,
    ) -> Held {
        let mut content = snapshot.content.clone();
        let mut saves = BTreeSet::new();
        content.entries.retain(|entry| {
            let dropped = proposal.rotation.dropped(&entry.path, matches!(entry.kind, Kind::Dir { .. }));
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

/// Pairs the first saves of two ranks by the rest after them. Without that rest, the program may save so quickly that
/// the first looks of the ranks have found different versions. `None` if this rule does not decide.
fn answer_to_first(status: &Status, proposal: &Proposal, waited: Duration, settle_ms: u64) -> Option<Answer> {
    let own = status.queue.iter().rev().find(|it| it.id.is_first_like(&proposal.id, settle_ms))?;
    let has_later =
        status.queue.iter().any(|it| it.kind == CandidateKind::Save && it.id.serial > own.id.serial);
    let has_gone_on = has_later || status.view.has_round || proposal.replaced_ms.is_some();
    if has_gone_on || own.doubt.is_some() || proposal.is_doubtful || status.ended.is_some() {
        return None;
    }
    let has_rested = waited.min(own.made.elapsed()) >= FIRST_REST;
    Some(if has_rested { Answer::Offer(own.clone()) } else { Answer::Wait })
}

/// Whether the snapshot for an answer has `found` a save that the answer did not know. That save may belong to the
/// next one of rank 0, so the rank must decide again.
fn is_outdated(answer: &Answer, proposal: &Proposal, found: CandidateKind) -> bool {
    matches!(answer, Answer::Present)
        && proposal.is_addition
        && proposal.makes_saves
        && found == CandidateKind::Save
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_test::Rig;

    #[tokio::test]
    async fn new_save_of_a_rank_does_not_join_the_restored_one_of_rank_0() {
        let rig = Rig::watching("*");
        let answer = |makes_saves: bool| {
            let addition = Proposal {
                step: Some(5),
                revision: 1,
                is_addition: true,
                makes_saves,
                ..Proposal::default()
            };
            rig.saver.answer_to(&Follower::default(), &addition, Duration::ZERO)
        };
        rig.saver.folder.status.lock().view.has_recurring_data = true;
        assert!(matches!(answer(true), Answer::Present));
        rig.saver.folder.status.lock().view.save = Some((1, SaveId::default()));
        assert!(matches!(answer(true), Answer::Decline));
        assert!(matches!(answer(false), Answer::Present));
    }

    #[tokio::test]
    async fn first_saves_at_the_start_are_paired_after_a_rest() {
        let rig = Rig::watching("*.pt");
        rig.write("last.pt", "weights");
        let first = |ended_ms: i64| SaveId {
            serial: 1,
            counts: [("last.pt".to_owned(), 1)].into(),
            ended_ms,
            ..SaveId::default()
        };
        let snapshot = rig.saver.snapshot_now(Demand::Declared).await.unwrap().unwrap();
        let mut own = Arc::into_inner(snapshot).unwrap();
        own.id = first(1);
        own.made = Instant::now().checked_sub(FIRST_REST).unwrap();
        {
            let mut status = rig.saver.folder.status.lock();
            status.view.save = Some((1, first(1)));
            status.view.has_round = false;
            status.add(own, true);
        }
        for ended_ms in 0..=2 {
            let answer = |replaced_ms: Option<i64>, waited: Duration| {
                let proposal =
                    Proposal { step: Some(0), id: first(ended_ms), replaced_ms, ..Proposal::default() };
                rig.saver.answer_to(&Follower::default(), &proposal, waited)
            };
            assert!(matches!(answer(None, Duration::ZERO), Answer::Wait));
            assert!(matches!(answer(None, FIRST_REST), Answer::Offer(_)));
            assert!(!matches!(answer(Some(50), FIRST_REST), Answer::Offer(_)));
        }
    }

    #[test]
    fn answer_to_an_addition_is_outdated_by_a_new_save() {
        let addition = Proposal { is_addition: true, makes_saves: true, ..Proposal::default() };
        assert!(is_outdated(&Answer::Present, &addition, CandidateKind::Save));
        assert!(!is_outdated(&Answer::Present, &addition, CandidateKind::Amendment));
        assert!(!is_outdated(&Answer::Doubtful, &addition, CandidateKind::Save));
    }
}
