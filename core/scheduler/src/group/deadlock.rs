//! The end of a deadlock between starved groups. A group stops only if neither can get a replacement in another
//! way, and if the other one then can. Out of scope: when a group is starved (`State::starved_since`).

use super::known::{GroupPart, GroupStart};
use super::packing::UsedByWorker;
use super::preemption::GroupChoice;
use super::turn::GroupRequest;
use crate::plan::Cycle;
use crate::victims::Victim;
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::QueueTree;
use muster_model::training::group::{GroupId, PeerState, STARVED_MS};
use muster_model::training::lineage::newest_complete;
use std::collections::BTreeSet;

/// What a group loses by its stop. The group with the least loss stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StopLoss {
    /// Whether its running tasks have a result of their own. Otherwise they only serve the waiting replicas.
    has_own_work: bool,
    /// Whether its queue forbids a preemption.
    is_protected: bool,
    /// As [`Victim::cost`].
    work: u64,
}

/// A group that has been starved for long enough to stop.
struct StarvedGroup {
    id: GroupId,
    /// The cheapest first.
    attempts: Vec<Victim>,
    loss: StopLoss,
}

fn is_replaced(spec: &JobSpec, no: TaskNo) -> bool {
    spec.role_of(no).is_some_and(|role| role.is_replaced)
}

/// The group's task `ends_with`, if that is in `replace`. The other tasks then only serve it.
fn served_task(spec: &JobSpec, id: GroupId) -> Option<TaskNo> {
    spec.groups[id.number as usize].ends_with.filter(|no| is_replaced(spec, *no))
}

impl View {
    /// The loss of a starved group with these live attempts.
    fn stop_loss(&self, id: GroupId, attempts: &[Victim]) -> StopLoss {
        let spec = &self.jobs[&id.job].spec;
        let has_own_work = served_task(spec, id).is_none();
        let is_unsaved = attempts.iter().any(|it| newest_complete(&self.live[&it.token].kept).is_none());
        let is_protected = !self.specs.is_preemptible(&spec.queue)
            || (is_unsaved && self.specs.protects_unsaved(&spec.queue));
        // The cost of each needed attempt is already that of the whole group.
        StopLoss { has_own_work, is_protected, work: attempts.iter().map(|it| it.cost).max().unwrap_or(0) }
    }

    /// One index of each task with which a starved group could continue, if it waits only for room.
    fn ready_replacements(&self, id: GroupId) -> Vec<GroupPart<'_>> {
        if !matches!(self.group_start(id), GroupStart::Alone) {
            return Vec::new();
        }
        let job = &self.jobs[&id.job];
        let served = served_task(&job.spec, id);
        let mut parts = GroupPart::all(&job.spec, id);
        parts.retain(|part| is_replaced(&job.spec, part.task) && served.is_none_or(|no| no == part.task));
        for part in &mut parts {
            let class = job.class(id.job, part.task);
            let is_queued = self.queue.get(&class).is_some_and(|all| all.contains(part.task.0));
            let ready = self.arrays.get(&(id.job, part.task));
            part.indices.retain(|index| is_queued && ready.is_none_or(|ready| ready.contains(*index)));
            part.indices.truncate(1);
        }
        parts.retain(|part| !part.indices.is_empty());
        parts
    }
}

impl Cycle {
    /// A replacement finds no room. If its group is in a deadlock, that group or the others stop. Returns whether
    /// the replacement then has room.
    pub(crate) fn end_deadlock(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        at: IndexRef,
    ) -> bool {
        let Some((id, (_, common))) = view.group_id(at.job, at.task).zip(view.task_of(at)) else {
            return false;
        };
        let mut rivals = self.starved_groups(view, tree);
        let Some(place) = rivals.iter().position(|group| group.id == id) else { return false };
        let own = rivals.remove(place);
        // In a first turn, the others are stopping already.
        if rivals.is_empty() && !self.first_turns.is_current {
            return false;
        }
        // 1. The groups that would have to stop.
        let part = GroupPart { job: at.job, task: at.task, common, indices: vec![at.index] };
        let request = self.replacement_request(view, tree, part);
        let Some(choice) = self.choice_among(view, tree, &request, &rivals) else { return false };
        let chosen: BTreeSet<Token> = choice.victims.iter().map(|victim| victim.token).collect();
        rivals.retain(|rival| rival.attempts.iter().any(|it| chosen.contains(&it.token)));
        // 2. There is no deadlock if this group or one of those can continue after a wait.
        if !rivals.is_empty() && self.fits_after_other_work(view, tree, &request) {
            return false;
        }
        let mut of_costlier: Vec<GroupRequest<'_>> = Vec::new();
        for rival in &rivals {
            let parts = view.ready_replacements(rival.id);
            if parts.is_empty() {
                return false;
            }
            for part in parts {
                let other = self.replacement_request(view, tree, part);
                if self.fits_after_other_work(view, tree, &other) {
                    return false;
                }
                of_costlier.extend((own.loss < rival.loss).then_some(other));
            }
        }
        // 3. This group stops instead if it loses less. That cannot wait for the turn of the other replacement,
        // because an equal request that has found no room ends the turns of its lane.
        for other in &of_costlier {
            if let Some(reverse) = self.choice_among(view, tree, other, std::slice::from_ref(&own)) {
                self.stop_for(view, board, tree, other, &reverse);
                self.first_turns.served.insert(other.at);
                return false;
            }
        }
        self.stop_for(view, board, tree, &request, &choice);
        true
    }

    /// The starved groups for which this cycle has no solution yet, the least loss first.
    fn starved_groups(&mut self, view: &View, tree: &mut QueueTree) -> Vec<StarvedGroup> {
        let mut all = Vec::new();
        for (id, group) in &view.groups {
            let Some(due) = group.state.starved_since.map(|since| since.plus(STARVED_MS)) else { continue };
            let is_leaving = group.live.iter().any(|token| self.preemptions.is_stopping(*token));
            // One replacement is enough to end the deadlock.
            let is_served =
                self.first_turns.next.iter().any(|it| view.group_id(it.at.job, it.at.task) == Some(*id));
            if self.now < due {
                self.plan_again_at(due);
            } else if !is_leaving && !is_served && view.jobs.contains_key(&id.job) {
                let mut attempts: Vec<Victim> =
                    group.live.iter().filter_map(|token| view.holder(tree, *token, self.now)).collect();
                attempts.sort_by_key(|victim| (victim.cost, victim.token));
                let loss = view.stop_loss(*id, &attempts);
                all.push(StarvedGroup { id: *id, attempts, loss });
            }
        }
        all.sort_by_key(|group| (group.loss, group.attempts.first().map(|it| it.cost), group.id));
        all
    }

    fn replacement_request<'a>(
        &mut self,
        view: &'a View,
        tree: &mut QueueTree,
        part: GroupPart<'a>,
    ) -> GroupRequest<'a> {
        let mut request = self.group_request(view, tree, vec![part]);
        request.asker.is_replacement = true;
        request
    }

    /// The attempts of these groups without which the replacement fits.
    fn choice_among(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
        groups: &[StarvedGroup],
    ) -> Option<GroupChoice> {
        let possible: Vec<Victim> = groups.iter().flat_map(|group| &group.attempts).cloned().collect();
        self.after_stops(view, tree, |cycle, tree| cycle.fewest_victims(view, tree, request, possible))
    }

    /// Whether the replacement has room when all attempts have ended that end by themselves. Those of services
    /// do not, and a group that lacks an index may wait for the room of a starved one.
    fn fits_after_other_work(&self, view: &View, tree: &mut QueueTree, request: &GroupRequest<'_>) -> bool {
        let mut staying: BTreeSet<Token> = BTreeSet::new();
        for group in view.groups.values() {
            if group.state.peers.iter().any(|peer| peer.state == PeerState::Restarting) {
                staying.extend(group.live.iter().copied());
            }
        }
        let has_limits = view.specs.has_limits();
        let mut used = UsedByWorker::new();
        let mut ending: Vec<Victim> = Vec::new();
        for (token, live) in &view.live {
            let is_service =
                view.jobs.get(&live.attempt.at.job).is_some_and(|job| job.spec.replica.is_some());
            if (is_service || staying.contains(token)) && !self.preemptions.is_stopping(*token) {
                continue;
            }
            view.free_in(*token, &mut used);
            if has_limits {
                ending.extend(view.holder(tree, *token, self.now));
            }
        }
        ending.iter().for_each(|it| tree.give_back(it.queue, &it.user, &it.in_use));
        let fits = self.pack_group(view, tree, request, &used).is_some();
        ending.iter().for_each(|it| tree.take(it.queue, &it.user, &it.in_use));
        fits
    }
}
