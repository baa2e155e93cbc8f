//! The rules of groups in the reference: when a group ends, and what runs again. Which of several failures has
//! caused the others depends on times and evidence, so the reference only limits that choice.

use super::{Job, Place, Reference, Repeated, Task};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::training::group::{GroupId, TaskGroup};

const BYSTANDER: Cause = Cause::Evicted(StopReason::Group);

impl Job {
    fn task(&self, no: TaskNo) -> &Task {
        &self.tasks[no.0 as usize]
    }

    fn is_needed(&self, no: TaskNo) -> bool {
        self.spec.role_of(no).is_some_and(|role| !role.is_replaced)
    }

    /// What the end of the group makes of its waiting indices. `None` if the group goes on.
    fn end_of(&self, group: &TaskGroup) -> Option<Place> {
        let has = |no: TaskNo, place: Place| self.task(no).places.contains(&place);
        let any = |place: Place| group.tasks.iter().any(|no| has(*no, place));
        let last = group.ends_with.filter(|no| self.task(*no).is_over());
        if last.is_some_and(|no| has(no, Place::Succeeded) && !has(no, Place::Failed)) {
            return Some(Place::Succeeded);
        }
        if any(Place::Skipped) && !any(Place::Failed) {
            return Some(Place::Skipped);
        }
        let lacks_needed = group.tasks.iter().any(|no| self.is_needed(*no) && has(*no, Place::Cancelled));
        (any(Place::Failed) || lacks_needed || last.is_some()).then_some(Place::Cancelled)
    }

    /// Changes the places of a task. Returns the indices that it has changed.
    fn change(&mut self, job: JobId, no: TaskNo, from: &[Place], to: Place) -> Vec<IndexRef> {
        let mut changed = Vec::new();
        for (index, place) in (0..).zip(&mut self.tasks[no.0 as usize].places) {
            if from.contains(place) {
                *place = to;
                changed.push(IndexRef::new(job, no, index));
            }
        }
        changed
    }

    pub(super) fn is_skipped_by_success(&self, no: TaskNo) -> bool {
        self.task(no).end() == Some(Place::Skipped)
            && self.spec.group_of(no).and_then(|group| self.end_of(group)) == Some(Place::Succeeded)
    }

    /// A group that has ended is rerun as a whole.
    pub(super) fn rerun_groups(&mut self, job: JobId, repeated: &mut Repeated) {
        let ends = [Place::Succeeded, Place::Failed, Place::Skipped, Place::Cancelled];
        for group in self.spec.groups.clone() {
            if group.tasks.iter().any(|no| !self.task(*no).awaits_group && !self.task(*no).is_over()) {
                for no in group.tasks {
                    repeated.ended.extend(self.change(job, no, &ends, Place::Waiting));
                }
            }
        }
    }
}

impl Reference {
    /// The groups that have not ended.
    pub(crate) fn open_groups(&self) -> Vec<(GroupId, TaskGroup)> {
        let mut open = Vec::new();
        for (id, job) in &self.jobs {
            let all = (0..).zip(&job.spec.groups).filter(|(_, it)| job.task(it.tasks[0]).awaits_group);
            open.extend(all.map(|(number, group)| (GroupId { job: *id, number }, group.clone())));
        }
        open
    }

    /// The indices of the group in this place.
    pub(crate) fn of_group(&self, id: JobId, group: &TaskGroup, wanted: Place) -> Vec<IndexRef> {
        let mut found = Vec::new();
        for no in &group.tasks {
            let all = (0..).zip(&self.jobs[&id].task(*no).places).filter(|(_, place)| **place == wanted);
            found.extend(all.map(|(index, _)| IndexRef::new(id, *no, index)));
        }
        found
    }

    /// Whether the index is in a group that restarts with it.
    pub(crate) fn is_needed(&self, at: IndexRef) -> bool {
        self.jobs.get(&at.job).is_some_and(|job| job.is_needed(at.task))
    }

    /// Whether the last start of the index has met an outage, and no index of its group has succeeded.
    pub(crate) fn awaits_server_in_group(&self, at: IndexRef, group: &TaskGroup) -> bool {
        self.jobs[&at.job].task(at.task).causes.get(&at.index).is_some_and(Cause::is_outage)
            && self.of_group(at.job, group, Place::Succeeded).is_empty()
    }

    pub(crate) fn group_ends(&self, id: JobId, group: &TaskGroup) -> bool {
        self.jobs[&id].end_of(group).is_some()
    }

    /// The crashes that another index may have caused.
    pub(crate) fn possible_victims(&self, id: JobId, group: &TaskGroup) -> Vec<IndexRef> {
        let mut crashed = Vec::new();
        let mut interrupted = 0;
        for no in &group.tasks {
            for (index, cause) in &self.jobs[&id].task(*no).causes {
                if ![Cause::Exit(0), Cause::GroupEnded, Cause::Cancelled, BYSTANDER].contains(cause) {
                    interrupted += 1;
                    let is_crash = matches!(cause, Cause::Exit(_) | Cause::Signal(_));
                    crashed.extend(is_crash.then(|| IndexRef::new(id, *no, *index)));
                }
            }
        }
        if interrupted > 1 { crashed } else { Vec::new() }
    }

    /// The crashed indices, if a needed one is among them and nothing else has interrupted the group.
    pub(crate) fn sole_crashes(&self, id: JobId, group: &TaskGroup) -> Vec<IndexRef> {
        let mut crashed = Vec::new();
        for no in &group.tasks {
            for (index, cause) in &self.jobs[&id].task(*no).causes {
                match cause {
                    Cause::Exit(0) | Cause::GroupEnded | Cause::Evicted(StopReason::Group) => {}
                    Cause::Exit(_) | Cause::Signal(_) => crashed.push(IndexRef::new(id, *no, *index)),
                    _ => return Vec::new(),
                }
            }
        }
        if crashed.iter().any(|at| self.is_needed(*at)) { crashed } else { Vec::new() }
    }

    /// The replaced indices whose earlier crashes the fault of a needed index may have caused.
    pub(crate) fn possible_replaced_victims(&self, id: JobId, group: &TaskGroup) -> Vec<IndexRef> {
        let job = &self.jobs[&id];
        let mut replaced = Vec::new();
        let mut has_fault = false;
        for no in &group.tasks {
            for (index, cause) in &job.task(*no).causes {
                if job.is_needed(*no) {
                    has_fault |=
                        ![Cause::Exit(0), Cause::GroupEnded, Cause::Cancelled, BYSTANDER].contains(cause);
                } else {
                    replaced.push(IndexRef::new(id, *no, *index));
                }
            }
        }
        if has_fault { replaced } else { Vec::new() }
    }

    /// Lets a failed index wait for the restart of its running group, if it has crashed.
    pub(crate) fn excuse_crash(&mut self, at: IndexRef) {
        let Some(job) = self.jobs.get_mut(&at.job) else { return };
        let task = &mut job.tasks[at.task.0 as usize];
        if let Some(cause @ (Cause::Exit(_) | Cause::Signal(_))) = task.causes.get_mut(&at.index) {
            *cause = BYSTANDER;
            task.places[at.index as usize] = Place::Waiting;
        }
    }

    /// Ends or restarts a group without live attempts. The failures of `excused` do not count. Returns the
    /// indices that had succeeded and run again.
    pub(crate) fn judge_group(&mut self, id: JobId, group: &TaskGroup, excused: &[IndexRef]) -> Repeated {
        let mut repeated = Repeated::default();
        let Some(job) = self.jobs.get_mut(&id) else { return repeated };
        for at in excused {
            job.tasks[at.task.0 as usize].places[at.index as usize] = Place::Waiting;
        }
        let end = job.end_of(group);
        let restarts = group.tasks.iter().any(|no| {
            let task = job.task(*no);
            let mut waiting = task.causes.iter().filter(|(i, _)| task.places[**i as usize] == Place::Waiting);
            waiting.any(|(_, cause)| job.is_needed(*no) || *cause == BYSTANDER)
        });
        for &no in &group.tasks {
            if end == Some(Place::Succeeded) {
                let has_outputs = !job.spec.tasks[no.0 as usize].outputs().is_empty();
                let end = if has_outputs { Place::Skipped } else { Place::Succeeded };
                job.change(id, no, &[Place::Waiting, Place::Failed], end);
            } else if let Some(end) = end {
                job.change(id, no, &[Place::Waiting], end);
            } else if restarts {
                repeated.ended.extend(job.change(id, no, &[Place::Succeeded], Place::Waiting));
            }
        }
        let is_over = group.tasks.iter().all(|no| job.task(*no).is_over());
        for no in &group.tasks {
            let task = &mut job.tasks[no.0 as usize];
            task.causes.clear();
            task.awaits_group = !is_over;
        }
        job.settle();
        repeated
    }
}
