//! Lets the ranks of a gang commit the same save, although the job does not say which of them save.
//!
//! Rank 0 proposes each of its saves with a step, in a small object of the store. Another rank stores its
//! own hold of that save under this step, waits if it lags, and declines if it has passed it. A rank that
//! never saves stores its logs. The log commits the step when all ranks have stored it.

use super::history::History;
use super::hold::Hold;
use super::identity::SaveId;
use super::judge::{Moment, PATIENCE};
use super::scan::ms_of;
use super::untouched::UntouchedSpan;
use crate::CommitError;
use crate::saver::Saver;
use muster_model::jobs::image_version::job_pin_key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{sleep, timeout};

/// The first and the longest pause between two reads of an object.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];
/// Time limit for one read or write.
const CALL_MAX: Duration = Duration::from_secs(5);
/// How long an ended rank waits for rank 0 to propose its last save: if the gang has ended in order, or not.
const LINGER: Duration = Duration::from_secs(60);
const LINGER_BRIEFLY: Duration = Duration::from_secs(5);
/// Minimum time for which a rank that has never saved may be about to.
const LAG_MIN: Duration = Duration::from_secs(2);
const HINT_AFTER: Duration = Duration::from_secs(10);

/// The names of the objects, besides one for each rank.
const PROPOSAL: &str = "proposal";
const DECLINED: &str = "declined";
/// With a rank: its [`UntouchedSpan`], after its end.
const UNTOUCHED: &str = "untouched";

/// The newest save of rank 0.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Proposal {
    /// `None` if rank 0 has ended.
    step: Option<u64>,
    id: SaveId,
}

/// What a rank above 0 does about a proposal.
enum Answer {
    Offer(Arc<Hold>),
    /// It makes no saves.
    Logs,
    Decline,
    /// It has not made this save yet.
    Lags,
    /// It may be about to make its first save.
    Undecided,
}

/// What a rank above 0 remembers.
#[derive(Default)]
struct Follower {
    /// The last step that it has answered, and the next one with the time when it was first seen.
    answered: Option<u64>,
    seen: Option<(u64, Instant, SystemTime)>,
    /// Its last offer.
    offered: Option<Arc<Hold>>,
    /// The last save of rank 0 in which it has taken no part.
    skipped: Option<SaveId>,
    /// What rank 0 has been told about that.
    told_silent: bool,
}

impl Saver {
    fn note_key(&self, name: &str) -> String {
        job_pin_key(self.whose.at.job.0, &format!("folder {} {name}", self.whose.token))
    }

    /// `None` if there is no such object, or if the store does not answer. All callers ask again.
    async fn read_note<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let bytes = timeout(CALL_MAX, self.store.get_at(&self.note_key(name))).await.ok()?.ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Returns whether the store has it.
    async fn write_note(&self, name: &str, note: &(impl Serialize + Sync)) -> bool {
        let Ok(bytes) = serde_json::to_vec(note) else { return false };
        matches!(timeout(CALL_MAX, self.store.put_at(&self.note_key(name), bytes.into())).await, Ok(Ok(())))
    }

    /// Commits a save of rank 0 with the other ranks. `is_alone`: they have ended, and have never saved.
    pub(super) async fn lead(
        self: &Arc<Self>,
        hold: &Hold,
        step: u64,
        is_alone: &mut bool,
    ) -> Result<(), CommitError> {
        let has_failed = self.has_failed.load(Relaxed);
        if !*is_alone && has_failed && !hold.id.has_parts {
            *is_alone = self.are_others_silent().await;
        }
        if !*is_alone {
            let done = tokio::select! {
                done = self.commit_hold(hold, step, false) => done,
                why = self.propose(hold, step) => Err(CommitError::Refused(why.to_owned())),
            };
            let is_refused = matches!(done, Err(CommitError::Refused(_)));
            let is_ending = self.stopped.lock().is_some() || self.unwatched.is_cancelled();
            let patience = if is_ending { LINGER_BRIEFLY } else { Duration::ZERO };
            if !is_refused || hold.id.has_parts {
                return done;
            }
            if !self.have_others_no_part(hold, patience).await {
                return done;
            }
            *is_alone = self.are_others_silent().await;
        }
        self.commit_hold(hold, step, true).await
    }

    /// Proposes a save. Returns why it cannot become a checkpoint, if that is so.
    async fn propose(&self, hold: &Hold, step: u64) -> &'static str {
        let proposal = Proposal { step: Some(step), id: hold.id.clone() };
        while !self.write_note(PROPOSAL, &proposal).await {
            sleep(PAUSES[1]).await;
        }
        let mut pause = PAUSES[0];
        let mut stored = Instant::now();
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES[1]);
            if self.read_note(DECLINED).await == Some(step) {
                return why_declined(&hold.id);
            }
            // The other ranks may wait for this one in a collective, until they hear of its failure.
            if self.is_storing() || !self.has_failed.load(Relaxed) {
                stored = Instant::now();
            } else if stored.elapsed() > LINGER_BRIEFLY {
                return "this rank has failed before the others had stored the same save";
            }
        }
    }

    /// Whether all other ranks have said that they make no saves.
    async fn are_others_silent(&self) -> bool {
        let ranks = self.folder.status.lock().ranks;
        for rank in 1..ranks {
            if self.read_note::<bool>(&rank.to_string()).await != Some(true) {
                return false;
            }
        }
        true
    }

    /// Whether this rank has ended long after the save of rank 0, and has never written to its folder.
    async fn has_outlasted(&self, rank: u32, hold: &Hold) -> bool {
        let lag = Duration::from_millis(self.whose.spec.settle_ms).max(LAG_MIN);
        let span = self.read_note::<UntouchedSpan>(&format!("{UNTOUCHED} {rank}")).await;
        // A hold of results has no time.
        hold.ended_ms > 0 && span.is_some_and(|span| span.outlasts(hold.ended_ms, lag))
    }

    /// Whether each other rank makes no saves or has outlasted this one. That says nothing about a later save.
    async fn have_others_no_part(&self, hold: &Hold, mut patience: Duration) -> bool {
        let began = Instant::now();
        let ranks = self.folder.status.lock().ranks;
        let mut open: Vec<u32> = (1..ranks).collect();
        loop {
            for rank in std::mem::take(&mut open) {
                // A rank writes its span first.
                let is_silent = self.read_note::<bool>(&rank.to_string()).await;
                if self.has_outlasted(rank, hold).await {
                    // The end of one rank ends the others soon.
                    patience = LINGER_BRIEFLY;
                } else if is_silent == Some(false) {
                    return false;
                } else if is_silent.is_none() {
                    open.push(rank);
                }
                if began.elapsed() > patience + CALL_MAX {
                    return false;
                }
            }
            if open.is_empty() || began.elapsed() >= patience {
                return open.is_empty();
            }
            sleep(PAUSES[0]).await;
        }
    }

    /// Tells the other ranks that no proposal follows.
    pub(super) async fn end_lead(&self) {
        if self.folder.status.lock().ranks > 1 {
            self.write_note(PROPOSAL, &Proposal::default()).await;
        }
    }

    /// Answers the proposals of rank 0, until this rank has ended.
    pub(super) async fn follow(self: &Arc<Self>) {
        let mut follower = Follower::default();
        let mut pause = PAUSES[0];
        let mut active = Instant::now();
        let mut was_ended = false;
        loop {
            let (ended, awaited, newest, is_member, has_saved) = {
                let status = self.folder.status.lock();
                let is_member = self.whose.rank < status.ranks && !self.has_asked.load(Relaxed);
                (status.ended, status.awaited, status.holds.back().cloned(), is_member, status.is_saving)
            };
            if ended.is_some() && !std::mem::replace(&mut was_ended, true) {
                // Before this rank declines a save, because rank 0 then looks for it.
                let untouched = self.folder.status.lock().untouched;
                if let Some(span) = untouched.filter(|_| is_member) {
                    self.write_note(&format!("{UNTOUCHED} {}", self.whose.rank), &span).await;
                }
                active = Instant::now();
                pause = PAUSES[0];
            }
            if !is_member && ended.is_some() {
                return;
            }
            let is_asked = is_member && (newest.is_some() || awaited > follower.answered || ended.is_some());
            let proposal = if is_asked { self.proposal(awaited).await } else { None };
            let is_over = proposal.as_ref().is_some_and(|proposal| proposal.step.is_none());
            if let Some(Proposal { step: Some(step), id }) = proposal.filter(|it| it.step > follower.answered)
                && Box::pin(self.answer_proposal(&mut follower, step, &id)).await
            {
                active = Instant::now();
                pause = PAUSES[0];
                continue;
            }
            let is_silent = self.is_silent(&follower, ended) && !has_saved;
            if is_member
                && is_silent != follower.told_silent
                && self.write_note(&self.whose.rank.to_string(), &is_silent).await
            {
                follower.told_silent = is_silent;
            }
            if let Some(moment) = ended
                && (is_over || is_silent || active.elapsed() >= self.linger(moment, newest.as_deref()))
            {
                self.write_note(&self.whose.rank.to_string(), &is_silent).await;
                if let Some(hold) = newest.filter(|_| !is_silent) {
                    let why = format!(
                        "{} was not committed: rank 0 has not made the same save",
                        hold.name.escape_debug()
                    );
                    self.folder.status.lock().failure = Some(why);
                }
                return;
            }
            let news = self.folder.news.notified();
            if !is_asked {
                news.await;
                pause = PAUSES[0];
            } else if timeout(pause, news).await.is_ok() {
                pause = PAUSES[0];
            } else {
                pause = (pause + pause / 4).min(PAUSES[1]);
            }
        }
    }

    /// The newest proposal. `awaited`: the step that rank 0 has stored.
    async fn proposal(&self, awaited: Option<u64>) -> Option<Proposal> {
        let read = self.read_note::<Proposal>(PROPOSAL).await;
        // Local checkpoints go on while the store is down, if the names have the step.
        let is_hidden =
            self.whose.spec.is_local && read.as_ref().is_none_or(|it| it.step.is_some() && it.step < awaited);
        match awaited.filter(|_| is_hidden) {
            Some(step) => {
                Some(Proposal { step: Some(step), id: SaveId { told: Some(step), ..SaveId::default() } })
            }
            None => read,
        }
    }

    /// Whether this rank has shown that it makes no saves.
    fn is_silent(&self, follower: &Follower, ended: Option<Moment>) -> bool {
        let status = self.folder.status.lock();
        let has_saves = saves(status.id.as_ref(), &status.history)
            || status.id.as_ref().is_some_and(|id| id.has_data && follower.skipped.is_none());
        let has_shown = follower.skipped.is_some() || (ended.is_some() && !self.has_failed.load(Relaxed));
        has_shown && follower.offered.is_none() && !has_saves && status.unsaved.is_none()
    }

    /// How long this rank waits for rank 0 after its end. `newest`: its save that is not offered yet.
    fn linger(&self, moment: Moment, newest: Option<&Hold>) -> Duration {
        let stopped_ms = self.stopped.lock().map(ms_of);
        let has_saved_for_stop = newest.zip(stopped_ms).is_some_and(|(hold, at_ms)| hold.ended_ms >= at_ms);
        match (moment, newest) {
            (Moment::Done, Some(_)) => LINGER,
            (Moment::Stopped, _) if has_saved_for_stop => LINGER,
            (Moment::Done, None) | (_, Some(_)) => LINGER_BRIEFLY,
            _ => Duration::ZERO,
        }
    }

    /// Returns whether the proposal is answered.
    async fn answer_proposal(self: &Arc<Self>, follower: &mut Follower, step: u64, id: &SaveId) -> bool {
        if follower.seen.is_none_or(|(seen, ..)| seen != step) {
            follower.seen = Some((step, Instant::now(), SystemTime::now()));
        }
        let has_ended = self.folder.status.lock().ended.is_some();
        let hold = match self.answer_to(follower, id) {
            _ if Some(step) <= self.newest().await => None,
            Answer::Offer(hold) => {
                self.folder.status.lock().holds.retain(|other| other.made > hold.made);
                follower.offered = Some(hold.clone());
                Some(hold)
            }
            Answer::Logs => {
                // An error can come from a log that the program has just removed.
                let Ok(hold) = self.hold_folder(false).await else { return false };
                self.folder.status.lock().holds.retain(|other| other.made > hold.made);
                follower.skipped = Some(id.clone());
                Some(hold)
            }
            Answer::Lags if !has_ended => {
                self.tell_lag(follower, step, id).await;
                return false;
            }
            Answer::Undecided if !has_ended => return false,
            Answer::Decline | Answer::Lags | Answer::Undecided => {
                if !self.write_note(DECLINED, &step).await {
                    return false;
                }
                None
            }
        };
        follower.answered = Some(step);
        if let Some(hold) = hold {
            self.folder.status.lock().is_committing = true;
            let done = self.commit_hold(&hold, step, false).await;
            if done.as_ref().is_err_and(|error| !matches!(error, CommitError::Refused(_))) {
                self.write_note(DECLINED, &step).await;
            }
            self.on_commit(&hold, step, done).await;
        }
        true
    }

    fn answer_to(&self, follower: &Follower, id: &SaveId) -> Answer {
        let settle = Duration::from_millis(self.whose.spec.settle_ms);
        let status = self.folder.status.lock();
        let own = status.id.as_ref();
        let is_same = |hold: &&Arc<Hold>| hold.id.compare(id, settle) == Ordering::Equal;
        let same = status.holds.iter().rev().chain(&follower.offered).find(is_same);
        let is_saver = follower.offered.is_some()
            || saves(own, &status.history)
            || id.counts.keys().any(|role| status.history.has(role))
            || same.is_some_and(|hold| hold.id.has_data || !id.has_data);
        if is_saver {
            return match (same, own.map(|own| own.compare(id, settle))) {
                (Some(hold), _) => Answer::Offer(hold.clone()),
                (None, Some(Ordering::Greater)) => Answer::Decline,
                (None, _) => Answer::Lags,
            };
        }
        if status.unsaved.is_some() || status.is_saving || status.has_temporary || id.has_parts {
            return Answer::Lags;
        }
        // A rank that hangs before its first save looks like one that never saves, and prints nothing.
        let Some((_, seen, seen_at)) = follower.seen else { return Answer::Undecided };
        let is_alive = super::signs::alive_ms(&self.whose.root) > ms_of(seen_at);
        let lag = if status.stops_until().is_some() {
            LAG_MIN
        } else {
            settle.saturating_mul(if is_alive { 1 } else { 2 }).max(LAG_MIN)
        };
        let is_known =
            follower.skipped.as_ref().is_some_and(|skipped| skipped.shares_role(id) || id.counts.is_empty());
        let has_ended = status.ended.is_some() && !self.has_failed.load(Relaxed);
        if is_known || has_ended || (status.ended.is_none() && seen.elapsed() >= lag) {
            Answer::Logs
        } else {
            Answer::Undecided
        }
    }

    /// Tells the user of a gang that has waited for this rank for a long time.
    async fn tell_lag(self: &Arc<Self>, follower: &Follower, step: u64, id: &SaveId) {
        let patience =
            Duration::from_millis(self.whose.spec.settle_ms).saturating_mul(PATIENCE).max(HINT_AFTER);
        if follower.seen.is_none_or(|(_, seen, _)| seen.elapsed() < patience) {
            return;
        }
        let remedy = {
            let status = self.folder.status.lock();
            if status.id.is_none() && status.has_temporary {
                "; if rank 0 renames the files of all ranks, `checkpoint.dir` must be on a shared file system"
            } else if follower.offered.is_none() && (id.has_parts || status.id.is_some()) {
                "; if only rank 0 saves, set `checkpoint.single: true`"
            } else {
                ""
            }
        };
        let rank = self.whose.rank;
        self.give_folder_hint(format!(
            "step {step} is not committed: rank {rank} has not completed this save{remedy}"
        ))
        .await;
    }
}

/// Why a save of rank 0 that another rank has declined is no checkpoint.
fn why_declined(id: &SaveId) -> &'static str {
    if id.told.is_some() {
        "another rank of the gang has not stored its part of this step"
    } else {
        "another rank of the gang has not made the same save; if the ranks save at different times, put the \
         step in the names, as in `step-500`"
    }
}

/// Whether a rank saves again and again, and has not only prepared something.
fn saves(last: Option<&SaveId>, history: &History) -> bool {
    history.has_recurring_data
        || last.is_some_and(|id| id.told.is_some() || id.counts.values().any(|count| *count > 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_gang_asks_for_a_step_only_if_the_names_have_none() {
        assert!(why_declined(&SaveId::default()).contains("put the step in the names"));
        assert!(!why_declined(&SaveId { told: Some(5), ..SaveId::default() }).contains("names"));
    }
}
