//! The checkpoints that stay for users: pins and milestones. Out of scope: the rotation (`checkpoint`), and the
//! removal of files, which workers and the leader do.

use super::job_actions::covers;
use crate::apply::{Apply, Removal};
use crate::{Job, State};
use muster_model::command::Target;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job::JobState;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Tick;
use muster_model::training::checkpoint_name::SavePick;
use muster_model::training::lineage::{Quality, at_step, named, saves};
use muster_model::training::milestones::{AFTER_END_MS, spare};
use std::collections::BTreeSet;

/// Maximum number of pinned checkpoints of an index. Each commit writes their row again.
const PINS_MAX: usize = 100;

fn refused(why: String, job: JobId) -> Rejection {
    Rejection::Unchangeable {
        why,
        hint: format!("`muster checkpoint list {job}` lists the kept checkpoints"),
    }
}

/// The end of a message about a checkpoint that is missing.
fn of_step(step: Option<u64>, pick: Option<SavePick>) -> String {
    let of_attempt = pick.map_or_else(String::new, |pick| format!(" from attempt {}", pick.attempt));
    step.map_or_else(String::new, |step| format!(" of step {step}{of_attempt}"))
}

impl State {
    /// The checkpoint of an index that a name means.
    #[must_use]
    pub fn named_checkpoint(&self, at: IndexRef, step: u64, pick: Option<SavePick>) -> Option<&Checkpoint> {
        let kept = self.checkpoints(at);
        if self.rules().names_are_stable() { named(kept, step, pick) } else { at_step(kept, step) }
    }

    /// The position of the checkpoint with this name, or else of the newest one that is in the store.
    fn position_to_pin(&self, at: IndexRef, step: Option<u64>, pick: Option<SavePick>) -> Option<usize> {
        let kept = self.checkpoints(at);
        let wanted = match step {
            Some(step) => self.named_checkpoint(at, step, pick).filter(|it| it.quality() > Quality::OnlyLogs),
            None => saves(kept).rfind(|it| it.is_stored()),
        }?;
        kept.iter().rposition(|it| it == wanted)
    }

    /// Whether the job has lost its milestones with its success, as in the last release.
    fn has_no_way_back(&self, job: &Job) -> bool {
        !self.rules().results_are_kept() && job.state() == JobState::Succeeded
    }

    /// The indices whose milestones have to go: those of old jobs, or all if the store has no room.
    #[must_use]
    pub fn expired_milestones(&self, now: Tick, is_store_full: bool) -> Vec<IndexRef> {
        let is_old = |job: JobId| {
            let Some(job) = self.job(job) else { return false };
            let is_over = job.ended.is_some_and(|ended| now.since(ended.tick) > AFTER_END_MS);
            is_over || self.has_no_way_back(job)
        };
        let with_spare = self.checkpoints.iter().filter(|(_, kept)| !spare(kept).is_empty());
        let mut indices: Vec<IndexRef> = with_spare.map(|(at, _)| *at).collect();
        // The state of a job needs a look at each of its tasks, so it is asked once.
        let mut jobs: BTreeSet<JobId> = indices.iter().map(|at| at.job).collect();
        jobs.retain(|job| is_store_full || is_old(*job));
        indices.retain(|at| jobs.contains(&at.job));
        indices
    }

    /// The indices below whose prefix the store has files of checkpoints that are no longer listed.
    #[must_use]
    pub fn unswept_checkpoints(&self) -> Vec<IndexRef> {
        let has_garbage = |kept: &[Checkpoint]| kept.iter().any(|it| it.protection.has_garbage_before);
        self.checkpoints.iter().filter(|(_, kept)| has_garbage(kept)).map(|(at, _)| *at).collect()
    }

    fn indices_with_checkpoints(&self, target: &Target) -> BTreeSet<IndexRef> {
        let all = self.checkpoints_of(target.job, target.task).map(|(at, _)| at);
        all.filter(|at| covers(target, *at)).collect()
    }
}

impl Apply<'_> {
    /// Pins a checkpoint of each index of the target that has it. Returns their steps.
    pub(super) fn pin(
        &mut self,
        target: &Target,
        step: Option<u64>,
        pick: Option<SavePick>,
    ) -> Result<Vec<u64>, Rejection> {
        let job = &self.state.jobs[&target.job];
        let mut places = Vec::new();
        for at in self.state.indices_with_checkpoints(target) {
            let kept = self.state.checkpoints(at);
            let Some(place) = self.state.position_to_pin(at, step, pick) else { continue };
            let pins = kept.iter().filter(|it| it.protection.is_pinned && *it != &kept[place]).count();
            let obstacle = if job.spec.saves_in_shared_folder(job.common(at.task)) {
                "its `checkpoint.dir` is on a shared file system, of which Muster has no copy".to_owned()
            } else if !kept[place].is_stored() {
                "it is only on workers, and not in the store yet".to_owned()
            } else if pins >= PINS_MAX {
                format!("its task has {PINS_MAX} pins already; unpin another one first")
            } else {
                places.push((at, place));
                continue;
            };
            return Err(refused(format!("cannot pin checkpoint {}: {obstacle}", kept[place].step), job.id));
        }
        if places.is_empty() {
            let of_step = of_step(step, pick);
            return Err(refused(format!("job {} keeps no checkpoint{of_step} there", job.id), job.id));
        }
        let mut steps = Vec::new();
        for (at, place) in places {
            let step = self.state.checkpoints(at)[place].step;
            let with_name = self.state.position_to_pin(at, Some(step), None);
            let with_name =
                with_name.filter(|other| *other != place && self.state.rules().names_are_stable());
            let kept = self.state.checkpoints.get_mut(&at).expect("it was listed above");
            if let Some(other) = with_name {
                kept[other].protection.is_first_pin = kept[other].protection.is_pinned;
            }
            kept[place].protection.is_pinned = true;
            kept[place].protection.is_pin_of_restore = false;
            steps.push(step);
        }
        Ok(steps)
    }

    /// Ends the pins of the target, or only those of a step. Returns their steps. The next commit rotates them.
    pub(super) fn unpin(
        &mut self,
        target: &Target,
        step: Option<u64>,
        pick: Option<SavePick>,
    ) -> Result<Vec<u64>, Rejection> {
        let is_meant = |it: &Checkpoint| {
            it.protection.is_pinned
                && step.is_none_or(|step| it.step == step)
                && pick.is_none_or(|pick| pick.allows(it.attempt, it.id().revision))
        };
        let mut indices = self.state.indices_with_checkpoints(target);
        indices.retain(|at| self.state.checkpoints(*at).iter().any(is_meant));
        if indices.is_empty() {
            let of_step = of_step(step, pick);
            return Err(refused(format!("job {} has no pinned checkpoint{of_step}", target.job), target.job));
        }
        let mut steps = Vec::new();
        for at in indices {
            let kept = self.state.checkpoints.get_mut(&at).expect("it was listed above");
            for pinned in kept.iter_mut().filter(|it| is_meant(it)) {
                pinned.protection.is_pinned = false;
                pinned.protection.is_first_pin = false;
                pinned.protection.is_pin_of_restore = false;
                steps.push(pinned.step);
            }
            self.rotate_released(at);
        }
        Ok(steps)
    }

    /// Rotates after the end of a pin or a hold. No commit may follow, so a member removes the files.
    pub(crate) fn rotate_released(&mut self, at: IndexRef) {
        self.rotate(at);
        self.note_garbage(at);
    }

    /// Removes the checkpoints of an index from this position on, apart from those that are named.
    pub(crate) fn retire_checkpoints(&mut self, at: IndexRef, position: usize) {
        self.state.remove_checkpoints(at, Removal::Invalid, |place, _| place >= position);
    }

    /// Applies the rule of the last release to a job that has ended.
    pub(super) fn drop_milestones_of(&mut self, job: JobId) {
        let milestones = self.state.checkpoints_of(job, None).filter(|(_, it)| it.protection.is_milestone);
        let mut indices: BTreeSet<IndexRef> = milestones.map(|(at, _)| at).collect();
        indices.retain(|at| !spare(self.state.checkpoints(*at)).is_empty());
        if !indices.is_empty() && self.state.has_no_way_back(&self.state.jobs[&job]) {
            indices.into_iter().for_each(|at| self.drop_milestones(at));
        }
    }

    pub(crate) fn tidy_checkpoints(&mut self, expired: &[IndexRef], swept: &[IndexRef]) -> Reply {
        for at in swept {
            let kept = self.state.checkpoints.get_mut(at).into_iter().flatten();
            kept.for_each(|it| it.protection.has_garbage_before = false);
        }
        for at in expired {
            self.drop_milestones(*at);
        }
        Reply::Done
    }

    fn drop_milestones(&mut self, at: IndexRef) {
        self.state.remove_checkpoints(at, Removal::Expired, |_, it| it.protection.is_milestone);
        self.note_garbage(at);
    }

    pub(crate) fn note_garbage(&mut self, at: IndexRef) {
        if let Some(newest) = self.state.checkpoints.get_mut(&at).and_then(|kept| kept.last_mut()) {
            newest.protection.has_garbage_before = true;
        }
    }
}

#[cfg(test)]
#[path = "older_checkpoints_test.rs"]
mod tests;
