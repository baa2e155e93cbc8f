//! Restores a cluster from a backup of another one. Grants of the old cluster, from before or after
//! the backup, must never be valid in the new one.

use super::{Answer, Apply, Removal};
use crate::State;
use muster_model::command::Target;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_model::reply::Reply;
use muster_model::sort::Order;
use muster_model::time::Wall;
use muster_model::training::lineage::{Quality, candidates};
use muster_model::training::store_mark::StoreMark;
use muster_model::workers::worker::WorkerState;
use std::collections::BTreeSet;

/// Number of tokens to skip: more than any cluster grants between two backups. At 10,000 grants per
/// second, using them takes five days.
pub const TOKENS_SKIPPED: u64 = 1 << 32;

/// Adds a checkpoint from the store, and takes those out of the line that it does not continue.
fn insert_adopted(kept: &mut Vec<Checkpoint>, new: &Checkpoint) {
    // A local checkpoint of the backup was uploaded since.
    if let Some(listed) = kept.iter_mut().find(|it| ObjectOrigin::of(it) == ObjectOrigin::of(new)) {
        listed.parts.clone_from(&new.parts);
        return;
    }
    let is_overtaken =
        |old: &Checkpoint| (old.step >= new.step || old.token > new.token) && old.quality() <= new.quality();
    for old in kept.iter_mut().filter(|old| is_overtaken(old)) {
        old.protection.set_aside();
        old.protection.is_retired |= (old.token, old.step) == (new.token, new.step);
    }
    kept.order_by_key(|it| !it.protection.is_set_aside);
    kept.push(new.clone());
}

impl Apply<'_> {
    /// Continues tokens far above the backup's last one, marks all workers as lost, and removes open
    /// admissions.
    ///
    /// The processes of the old cluster run until their leases are over. So their attempts keep
    /// their indices and resources until the new leader ends them, as on any lost worker.
    pub(super) fn restored(&mut self) -> Answer {
        // This comes before the leases end, because comparisons with the last token need the new
        // range.
        let last = self.state.meta.last_token.max(self.index);
        self.state.meta.edit().last_token = last.saturating_add(TOKENS_SKIPPED);
        let workers: Vec<WorkerId> = self.state.workers.keys().copied().collect();
        for id in workers {
            self.leave_behind(id);
        }
        // End attempts on workers whose row is not in the backup: no lease of theirs is counted.
        let seats =
            |a: &Attempt| -> Vec<(Token, WorkerId)> { a.seats.iter().map(|s| (a.token, s.worker)).collect() };
        let orphans: Vec<(Token, WorkerId)> = self.state.live.values().flat_map(seats).collect();
        for (token, worker) in orphans {
            if !self.state.workers.contains_key(&worker) {
                self.lose(token, worker);
            }
        }
        if !self.state.members.admissions.is_empty() {
            self.state.members.edit().admissions.clear();
        }
        self.forget_identities();
        // The old cluster may have deleted their files since the backup.
        self.forget_cached(Wall(i64::MAX));
        // The store may be a new one, or have the results of later reruns.
        self.await_all_records();
        Ok(Reply::Done)
    }

    /// Continues job IDs above those in the store, and makes the lists of checkpoints agree with the store.
    ///
    /// It has the same result under the rules of the last release, because only a restore by this program proposes
    /// it, and the only member raises the version before another one joins.
    pub(super) fn adopt_stored(
        &mut self,
        last_job: JobId,
        checkpoints: &[(IndexRef, Checkpoint)],
        missing: &[(IndexRef, ObjectOrigin)],
        marks: &[StoreMark],
    ) -> Reply {
        // 1. Continue the IDs, and forget what the old cluster has deleted.
        self.state.meta.edit().last_job = self.state.meta.last_job.max(last_job.0);
        let mut changed = BTreeSet::new();
        for (at, gone) in missing {
            self.state.remove_checkpoints(*at, Removal::Missing, |_, it| ObjectOrigin::of(it) == *gone);
            changed.insert(*at);
        }
        // 2. List the newer checkpoints.
        let mut adopted = BTreeSet::new();
        for (at, new) in checkpoints.iter().filter(|(_, new)| !new.parts.is_empty()) {
            let task = self.state.jobs.get(&at.job).and_then(|job| job.tasks().get(at.task.0 as usize));
            if task.is_none_or(|task| at.index >= task.indices.len()) {
                continue;
            }
            insert_adopted(self.state.checkpoints.entry(*at).or_default(), new);
            self.hold_new_step(*at, new.step);
            // An earlier restore of the same backup has used the next range of tokens.
            if new.token.0 > self.state.meta.last_token {
                self.state.meta.edit().last_token = new.token.0.saturating_add(TOKENS_SKIPPED);
            }
            adopted.insert(*at);
        }
        marks.iter().for_each(|mark| self.restore_mark(mark));
        for at in &adopted {
            self.pin_older(*at);
        }
        // 3. The attempts of the backup are behind these lists.
        changed.append(&mut adopted);
        let behind = self.state.live.values().filter(|attempt| changed.contains(&attempt.at));
        for token in behind.map(|attempt| attempt.token).collect::<Vec<Token>>() {
            if let Some(attempt) = self.state.live.get_mut(&token) {
                attempt.progress.committed = None;
                attempt.progress.taken = None;
            }
        }
        Reply::Done
    }

    /// Gives a listed checkpoint what the old cluster has marked in the store.
    fn restore_mark(&mut self, mark: &StoreMark) {
        let is_meant = |it: &Checkpoint| it.is_stored() && ObjectOrigin::of(it) == mark.checkpoint;
        if let Some(place) = self.state.checkpoints(mark.at).iter().rposition(is_meant) {
            let kept = self.state.checkpoints.get_mut(&mark.at).expect("it has that position");
            mark.reason.restore(&mut kept[place]);
        }
    }

    /// Pins the saves that the rotation of the old cluster has left in the store beyond `keep`. The reason is lost
    /// with its log, and may have been a pin, so only a person frees them.
    fn pin_older(&mut self, at: IndexRef) {
        let keep = self.keep_of(at).max(1);
        let is_shared =
            self.state.job(at.job).is_some_and(|job| job.spec.saves_in_shared_folder(job.common(at.task)));
        let kept = self.state.checkpoints.get_mut(&at).expect("it has an adopted one");
        let newest: Vec<ObjectOrigin> = candidates(kept).rev().take(keep).map(ObjectOrigin::of).collect();
        let last = kept.last().map(ObjectOrigin::of);
        for checkpoint in kept.iter_mut() {
            let own = ObjectOrigin::of(checkpoint);
            let is_older = !newest.contains(&own) && Some(own) != last;
            let has_files = checkpoint.is_stored() && checkpoint.origin.is_none() && !is_shared;
            if is_older
                && has_files
                && checkpoint.quality() > Quality::OnlyLogs
                && !checkpoint.protection.is_pinned
            {
                checkpoint.protection.is_pinned = true;
                checkpoint.protection.is_pin_of_restore = true;
            }
        }
        let last_place = kept.len() - 1;
        self.state.remove_checkpoints(at, Removal::Superseded, |place, it| {
            it.quality() == Quality::OnlyLogs && place != last_place
        });
        self.rotate(at);
    }

    /// Keeps the cluster from repeating the work and the notifications of the old one.
    pub(super) fn hold_restored(&mut self) -> Reply {
        let open = self.state.jobs().filter(|job| job.ended.is_none() && job.spec.replica.is_none());
        for job in open.map(|job| job.id).collect::<Vec<JobId>>() {
            // A job whose last attempts are stopping needs no hold.
            let _ = self.hold(&Target { job, task: None, index: None });
        }
        for id in self.state.definitions.heads.keys().cloned().collect::<Vec<_>>() {
            if let Some(head) = self.state.definitions.heads.get_mut(&id) {
                (head.paused, head.is_held) = (true, true);
            }
        }
        self.state.notify.head.edit().is_paused = true;
        Reply::Done
    }

    /// Marks a worker of the old cluster as lost. Its attempts continue, and neither its pool nor its
    /// circuit breaker counts the loss, because the worker did not cause it.
    fn leave_behind(&mut self, id: WorkerId) {
        let Some(worker) = self.state.workers.get_mut(&id) else { return };
        if worker.state == WorkerState::Lost {
            return;
        }
        let pool = worker.spec.pool.clone();
        worker.state = WorkerState::Lost;
        worker.changed = self.stamp;
        self.count_worker_as_it_is(id);
        self.events.push(Event::WorkerChanged { worker: id });
        self.went(&pool);
    }
}

impl State {
    /// Whether the attempt was granted before the cluster was restored from a backup. Only a restore
    /// skips that many tokens.
    #[must_use]
    pub fn is_from_backup(&self, token: Token) -> bool {
        self.last_token().0.saturating_sub(token.0) >= TOKENS_SKIPPED
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, at, stored};
    use crate::training::test_training::Training;
    use muster_model::command::Command;
    use muster_model::jobs::job_change::JobChange;
    use muster_model::training::best::{Validation, best};
    use muster_model::training::grade::{Doubt, DoubtKind};
    use muster_model::training::store_mark::KeptFor;

    /// A restored cluster with `keep: 2`, whose backup lists the steps 3 (pinned), 4 and 5.
    fn restored() -> Training {
        let mut training = Training::start(&TestJob::new().task(&[]).keep(2));
        training.save(1..=3);
        training.change(JobChange::Pin(Some(3)));
        training.save(4..=5);
        training.test.apply(Command::Restored);
        training
    }

    fn found(token: u64, step: u64) -> Checkpoint {
        Checkpoint { step, token: Token(token), parts: vec![stored(step, 1).part], ..Checkpoint::default() }
    }

    /// The steps after an adoption, with `p` for a user's pin and `r` for that of the restore.
    fn adopt(training: &mut Training, found: &[Checkpoint], missing: &[u64]) -> String {
        let index = at(1, 0, 0);
        let gone =
            |step: &u64| (index, ObjectOrigin { token: Token(training.token), step: *step, revision: 0 });
        let missing = missing.iter().map(gone).collect();
        let checkpoints = found.iter().map(|it| (index, it.clone())).collect();
        training.test.apply(Command::AdoptStored {
            last_job: JobId(1),
            checkpoints,
            missing,
            marks: Vec::new(),
        });
        let word = |it: &Checkpoint| match (it.protection.is_pinned, it.protection.is_pin_of_restore) {
            (true, true) => format!("{}r", it.step),
            (true, false) => format!("{}p", it.step),
            (false, _) => it.step.to_string(),
        };
        training.test.state.checkpoints(index).iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn adoption_keeps_all_that_the_store_has_and_forgets_the_rest() {
        for (steps, missing, expected) in [
            (&[7, 8][..], &[4, 5][..], "3p 7 8"),
            (&[6, 8, 9], &[5], "3p 4r 6r 8 9"),
            (&[6], &[3, 4], "5 6"),
            (&[], &[5], "3p 4"),
            (&[], &[3, 4, 5], ""),
        ] {
            let mut training = restored();
            let found: Vec<_> = steps.iter().map(|step| found(training.token, *step)).collect();
            assert_eq!(adopt(&mut training, &found, missing), expected);
        }
    }

    #[test]
    fn adoption_restores_the_marked_pins_holds_and_best_value() {
        let mut training = restored();
        let token = training.token;
        let mark = |step, reason| StoreMark {
            at: at(1, 0, 0),
            checkpoint: ObjectOrigin { token: Token(token), step, revision: 0 },
            reason,
        };
        let held = KeptFor { is_held: true, ..KeptFor::default() };
        let marks = vec![
            mark(3, held.clone()),
            mark(4, KeptFor { is_pinned: true, ..KeptFor::default() }),
            mark(5, held.clone()),
            mark(5, KeptFor { validation: Some(Box::<Validation>::default()), ..KeptFor::default() }),
            mark(9, held),
        ];
        let (checkpoints, missing) = (Vec::new(), Vec::new());
        training.test.apply(Command::AdoptStored { last_job: JobId(1), checkpoints, missing, marks });
        assert_eq!(adopt(&mut training, &[], &[]), "3p 4p 5r");
        assert_eq!(best(training.test.state.checkpoints(at(1, 0, 0))).map(|it| it.step), Some(5));
    }

    #[test]
    fn adoption_pins_until_an_unpin_and_leaves_a_step_its_name() {
        let mut training = restored();
        let later = training.token + 1;
        assert_eq!(adopt(&mut training, &[found(later, 5)], &[]), "5r 3p 4 5");
        let named = training.test.state.named_checkpoint(at(1, 0, 0), 5, None);
        assert_eq!(named.map(|it| it.token), Some(Token(later)));
        assert_eq!(adopt(&mut training, &[found(later, 6)], &[]), "5r 3p 4r 5 6");
        training.change(JobChange::Unpin(Some(4)));
        assert_eq!(training.kept(), [5, 3, 5, 6]);
    }

    #[test]
    fn adoption_lets_no_doubtful_save_displace_a_complete_one_and_pins_no_logs() {
        let mut training = restored();
        let doubtful = |step, kind| {
            let mut one = found(training.token + 1, step);
            one.grade.doubt = Some(Doubt { kind, file: String::new() });
            one
        };
        let found = [doubtful(4, DoubtKind::NoSave), doubtful(5, DoubtKind::Torn)];
        assert_eq!(adopt(&mut training, &found, &[]), "3p 4 5 5");
        let resumed = training.test.state.next_resume(at(1, 0, 0)).map(|it| (it.step, it.token));
        assert_eq!(resumed, Some((5, Token(training.token))));
    }

    #[test]
    fn adoption_finds_the_upload_of_a_local_checkpoint() {
        let mut training = restored();
        training.test.state.checkpoints.get_mut(&at(1, 0, 0)).expect("listed")[2].parts[0]
            .copies
            .is_pending = true;
        let uploaded = [found(training.token, 5)];
        assert_eq!(adopt(&mut training, &uploaded, &[]), "3p 4 5");
        assert!(training.test.state.checkpoints(at(1, 0, 0))[2].is_stored());
    }

    #[test]
    fn adoption_pins_only_what_has_its_own_files_in_the_store() {
        let changes: [fn(&mut Checkpoint); 2] =
            [|it| it.parts[0].copies.is_pending = true, |it| it.origin = Some(JobId(9))];
        for change in changes {
            let mut training = restored();
            change(&mut training.test.state.checkpoints.get_mut(&at(1, 0, 0)).expect("listed")[1]);
            let later = [6, 7].map(|step| found(training.token, step));
            assert_eq!(adopt(&mut training, &later, &[]), "3p 5r 6 7");
        }
        let in_shared_folder = TestJob::new().task(&[]).keep(1);
        let mut training = Training::start(
            &in_shared_folder.with_common(|it| it.checkpoint.get_or_insert_default().dir = Some("/s".into())),
        );
        training.test.apply(Command::Restored);
        let later = [6, 7].map(|step| found(training.token, step));
        assert_eq!(adopt(&mut training, &later, &[]), "7");
    }
}
