//! What a stop loses, and what protects against it. One attempt can stop its whole group, so both are those of
//! all attempts that stop.

use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::{Claim, Holder, InUse, QueueTree, Shield, Specs};
use muster_model::time::Tick;
use muster_model::training::group::{PROTECTED_STARVED_MS, STARVED_MS, TaskGroup};
use muster_model::training::lineage::newest_complete;
use muster_model::workers::spot::RESTART_MS;
use muster_state::{Job, State, Unit};

/// The lost time of this number of CPUs counts as that of a GPU.
const CPUS_PER_GPU: u64 = 16;

/// What lost time on these resources counts, in thousandths of GPUs.
pub(crate) fn size_of_use(in_use: &InUse) -> u64 {
    in_use.gpu_milli.max(in_use.cpu_milli / CPUS_PER_GPU).max(1)
}

/// The work that some attempts have not saved. It has sums only, so that a group of thousands of attempts
/// needs no look at each when time passes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UnsavedWork {
    /// Thousandths of GPUs, of all attempts and of those that have started.
    size: u64,
    started_size: u64,
    /// Sum of size × the tick of the last checkpoint, or else of the start.
    saved_until: u128,
}

impl UnsavedWork {
    pub fn of(attempt: &Attempt, kept: &[Checkpoint], in_use: &InUse) -> Self {
        let mut work = Self::default();
        work.add(attempt, kept, in_use);
        work
    }

    fn add(&mut self, attempt: &Attempt, kept: &[Checkpoint], in_use: &InUse) {
        let size = size_of_use(in_use);
        self.size += size;
        let own = newest_complete(kept).filter(|checkpoint| checkpoint.saver() == attempt.token);
        if let Some(since) = own.map(|checkpoint| checkpoint.committed).or(attempt.started) {
            self.started_size += size;
            self.saved_until += u128::from(size) * u128::from(since.tick.0);
        }
    }

    /// What a stop at `now` loses, with the time of a restart, in thousandths of GPUs × ms.
    pub fn cost(&self, now: Tick) -> u64 {
        let lost = (u128::from(self.started_size) * u128::from(now.0)).saturating_sub(self.saved_until);
        u64::try_from(lost + u128::from(self.size) * u128::from(RESTART_MS)).unwrap_or(u64::MAX)
    }
}

/// The live attempts of a group as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupStake {
    /// What the group needs to start again.
    pub asked: InUse,
    pub in_use: InUse,
    pub work: UnsavedWork,
    /// Whether one of the attempts has no checkpoint to resume from.
    has_unsaved: bool,
    /// That of its first attempt with one.
    shield: Option<Shield>,
}

impl GroupStake {
    /// A group without attempts.
    pub fn new(asked: InUse) -> Self {
        Self { asked, ..Self::default() }
    }

    /// The same as the state shows it.
    pub fn of_state(state: &State, job: &Job, group: &TaskGroup) -> Self {
        let mut stake = Self::new(job.spec.asked_by(group));
        for attempt in state.live_of_group(job, group) {
            let resources = &job.common(attempt.at.task).resources;
            let in_use = InUse::of_attempt(attempt, resources, |id| state.worker(id).map(|it| &it.spec));
            stake.add(attempt, state.checkpoints(attempt.at), &in_use);
        }
        stake
    }

    pub fn add(&mut self, attempt: &Attempt, kept: &[Checkpoint], in_use: &InUse) {
        self.in_use.add(in_use);
        self.work.add(attempt, kept, in_use);
        self.has_unsaved |= newest_complete(kept).is_none();
        self.shield = self.shield.or_else(|| Shield::of_attempt(attempt, kept));
    }

    /// How long this group of the queue `own` is in a deadlock before it stops for a group of the queue `other`,
    /// ms. A group that the other could not preempt gives its owner and the operators time to act.
    pub fn deadlock_wait_ms(&self, specs: &Specs, tree: &QueueTree, own: usize, other: usize) -> u64 {
        let queue = tree.name(own);
        let is_protected = !specs.is_preemptible(queue)
            || (self.has_unsaved && specs.protects_unsaved(queue))
            || !tree.shares_priorities(own, other)
            || [&self.in_use, &self.asked].into_iter().any(|task| tree.protects(own, other, task));
        if is_protected { PROTECTED_STARVED_MS } else { STARVED_MS }
    }
}

/// Whether all that stops with an attempt can resume, as `--preemption saved` requires. `kept` are the
/// checkpoints of its own index.
pub(crate) fn is_saved(unit: Unit, kept: &[Checkpoint], group: Option<&GroupStake>) -> bool {
    match (unit, group) {
        (Unit::Group(_), Some(group)) => !group.has_unsaved,
        _ => newest_complete(kept).is_some(),
    }
}

/// As [`State::shield`], without a look at each attempt of a group.
pub(crate) fn is_shielded(
    specs: &Specs,
    job: &JobSpec,
    attempt: &Attempt,
    kept: &[Checkpoint],
    group: Option<&GroupStake>,
) -> bool {
    let of_unit = match (Unit::stopping_with(job, attempt.at), group) {
        (Unit::Group(_), Some(group)) => group.shield,
        _ => Shield::of_attempt(attempt, kept),
    };
    specs.shield(job, of_unit).is_some()
}

/// Whether priorities and quotas let the claim preempt an attempt. A quota that covers a group also covers its
/// replicas, and its tasks that use nothing of what the quota counts.
pub(crate) fn may_take(claim: &Claim, tree: &QueueTree, own: Holder<'_>, group: Option<&GroupStake>) -> bool {
    claim.may_take(tree, own)
        && group.is_none_or(|it| claim.may_take(tree, Holder { asked: &it.asked, in_use: &it.in_use, ..own }))
}
