//! Pools whose next machine could run a waiting task. The log has the orders for machines, but not
//! what providers answer. Only the leader knows that, so members add it with [`add_pool_state`].

use super::blocker::broken_constraints;
use crate::unit::domains::{UNKNOWN_DOMAIN, domain_in_pool};
use crate::workers::feasible::fits_empty;
use muster_expr::expr::Expressions;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::time::Tick;
use muster_model::values::figures::size;
use muster_model::workers::fleet::{Fleet, PoolSpec};
use muster_model::workers::worker::{WorkerSpec, WorkerState};
use muster_state::State;
use std::collections::BTreeMap;

/// Begin of the reason of a task that waits for an ordered machine. The name of the pool follows.
const ORDERED: &str = "waits for a machine of pool ";
/// The same if no machine is ordered.
const NOT_ORDERED: &str = "no machine is ordered yet in pool ";

/// A pool whose next machine could run a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate<'a> {
    pub pool: &'a str,
    /// Whether the pool has ordered a machine that has not joined.
    pub is_ordered: bool,
    /// Price of a machine in millionths of a USD per hour. `None` if unknown.
    pub price: Option<u64>,
    /// What prevents another machine. `None` if nothing does, as far as the state shows.
    full: Option<Limit<'a>>,
    /// The end of its pause after orders whose machines did not join.
    paused_until: Tick,
}

/// A limit that is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit<'a> {
    Max(u32),
    Quota(&'a str),
    Cost,
}

impl Candidate<'_> {
    /// The reason of a task that this pool could run.
    pub fn reason(&self) -> String {
        let order = if self.is_ordered { ORDERED } else { NOT_ORDERED };
        self.limit().unwrap_or_else(|| format!("{order}{}", self.pool))
    }

    /// Which limit prevents another machine. `None` if none does, or if a machine is ordered.
    pub fn limit(&self) -> Option<String> {
        let why = match self.full.filter(|_| !self.is_ordered)? {
            Limit::Max(max) => format!("its `max` of {max} is reached"),
            Limit::Quota(quota) => format!("the quota `{quota}` is used up"),
            Limit::Cost => "`max_usd_per_hour` is reached".to_owned(),
        };
        Some(format!("pool {} orders no more machines, because {why}", self.pool))
    }

    /// Whether the pool is a reason even for a task that could wait for a busy worker: a machine comes, or a pause
    /// or a limit of several pools prevents it. Unlike the size of the pool, users do not expect these.
    pub fn is_news(&self, now: Tick) -> bool {
        match self.full {
            _ if self.is_ordered => true,
            Some(Limit::Quota(_) | Limit::Cost) => true,
            Some(Limit::Max(_)) => false,
            None => now < self.paused_until,
        }
    }
}

/// The workers of a pool, and the size that it has or will have.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    ready: u64,
    machines: u64,
}

/// The sizes of all pools.
fn sizes(state: &State) -> BTreeMap<&str, Size> {
    let mut sizes: BTreeMap<&str, Size> = BTreeMap::new();
    for worker in state.workers().filter(|worker| worker.state != WorkerState::Lost) {
        let size = sizes.entry(worker.spec.pool.as_str()).or_default();
        size.machines += 1;
        size.ready += u64::from(worker.state == WorkerState::Ready);
    }
    for (pool, scale) in state.scales() {
        let size = sizes.entry(pool).or_default();
        size.machines = size.machines.max(u64::from(scale.desired));
    }
    sizes
}

/// The limit that prevents another machine of the pool. The leader applies the same limits, and also
/// those of the provider.
fn limit<'a>(fleet: &'a Fleet, name: &str, sizes: &BTreeMap<&str, Size>) -> Option<Limit<'a>> {
    let spec = fleet.pools.get(name)?;
    let machines = |pool: &str| sizes.get(pool).map_or(0, |size| size.machines);
    if machines(name) >= u64::from(spec.max) {
        return Some(Limit::Max(spec.max));
    }
    let units = |pool: &str| fleet.machine(pool).map_or(1, |machine| machine.devices.len().max(1) as u64);
    let quota = spec.quota.as_deref().and_then(|quota| Some((quota, *fleet.limits.quotas.get(quota)?)));
    if let Some((quota, gpus)) = quota {
        let sharing = fleet.pools.iter().filter(|(_, pool)| pool.quota.as_deref() == Some(quota));
        let used: u64 = sharing.map(|(pool, _)| machines(pool) * units(pool)).sum();
        if used + units(name) > u64::from(gpus) {
            return Some(Limit::Quota(quota));
        }
    }
    let (most, price) = (fleet.limits.micro_usd_per_hour?, spec.micro_usd_per_hour.filter(|usd| *usd > 0)?);
    let prices = fleet.pools.iter().map(|(pool, spec)| (machines(pool), spec.micro_usd_per_hour));
    let spent = prices.fold(price, |sum, (count, usd)| sum.saturating_add(count * usd.unwrap_or_default()));
    (spent > most).then_some(Limit::Cost)
}

/// The pool that could run the task. Of several, one with an order for a machine, else one below its
/// limits, and of these the one with the last order.
pub(super) fn candidate<'a>(state: &'a State, common: &TaskCommon) -> Option<Candidate<'a>> {
    let (fleet, mut expressions) = (state.fleet(), Expressions::new());
    let able = fleet.pools.iter().filter(|(name, _)| {
        fleet.machine(name).is_some_and(|machine| suits(machine, common, &mut expressions))
    });
    let able: Vec<_> = able.collect();
    if able.is_empty() {
        return None;
    }
    let sizes = sizes(state);
    let of = |(name, spec): (&'a String, &'a PoolSpec)| {
        let scale = state.scales().get(name);
        let ready = sizes.get(name.as_str()).map_or(0, |size| size.ready);
        let is_ordered = scale.is_some_and(|scale| u64::from(scale.desired) > ready);
        let full = if is_ordered { None } else { limit(fleet, name, &sizes) };
        let paused_until = scale.map_or(Tick(0), |scale| scale.retry_at);
        let candidate =
            Candidate { pool: name, is_ordered, price: spec.micro_usd_per_hour, full, paused_until };
        ((is_ordered, full.is_none(), scale.and_then(|scale| scale.grown), name), candidate)
    };
    able.into_iter().map(of).max_by_key(|(order, _)| *order).map(|(_, candidate)| candidate)
}

/// Why a pool that seems to suit the task is no [`candidate`].
pub(super) fn unsuited(state: &State, common: &TaskCommon, now: Tick) -> Option<String> {
    too_small(state, common, now).or_else(|| unknown_domain(state, common))
}

/// Why no machine is ordered for a task that fits the template of a pool: the machines have less. `None`
/// if no template fits either.
fn too_small(state: &State, common: &TaskCommon, now: Tick) -> Option<String> {
    let mut expressions = Expressions::new();
    state.fleet().pools.iter().find_map(|(name, spec)| {
        let template = spec.template.as_deref()?;
        let offer = state.fleet().offers.get(name)?;
        if !suits(template, common, &mut expressions) {
            return None;
        }
        let less = state.fleet().shortfalls(name);
        let have = if less.is_empty() {
            format!("{} of disk space", size(offer.machine.disk))
        } else {
            format!("{}; {}", less.join(", "), offer.next_try(name, now))
        };
        Some(format!("the machines of pool {name} are too small: they have {have}"))
    })
}

/// Why no machine is ordered for a gang in a pool that could grow: nothing tells where the next one will be.
fn unknown_domain(state: &State, common: &TaskCommon) -> Option<String> {
    let gang = common.gang.as_deref()?;
    let fleet = state.fleet();
    let mut expressions = Expressions::new();
    fleet.pools.keys().find_map(|name| {
        let machine = fleet.machine(name)?;
        let is_reason = domain_in_pool(Some(gang), machine).is_none()
            && holds_rank(machine, common, &mut expressions)
            && limit(fleet, name, &sizes(state)).is_none();
        is_reason.then(|| format!("pool {name} orders no machine for it: {UNKNOWN_DOMAIN}"))
    })
}

fn suits(machine: &WorkerSpec, common: &TaskCommon, expressions: &mut Expressions) -> bool {
    domain_in_pool(common.gang.as_deref(), machine).is_some() && holds_rank(machine, common, expressions)
}

fn holds_rank(machine: &WorkerSpec, common: &TaskCommon, expressions: &mut Expressions) -> bool {
    fits_empty(&common.resources, machine) && broken_constraints(machine, common, expressions).is_empty()
}

/// The pool that the reason of a waiting task names.
#[must_use]
pub fn awaited_pool(reason: &str) -> Option<&str> {
    reason.strip_prefix(ORDERED).or_else(|| reason.strip_prefix(NOT_ORDERED))
}

/// Whether a pool has ordered a machine that could run the task.
pub(crate) fn awaits_machine(state: &State, common: &TaskCommon) -> bool {
    candidate(state, common).is_some_and(|pool| pool.is_ordered)
}

/// Adds the state of a pool to the reason that names it. `states`: by pool, such as `the provider
/// failed: no answer within 5 s`.
pub fn add_pool_state(reason: &mut String, states: &BTreeMap<String, String>) {
    let Some((pool, state)) = awaited_pool(reason).and_then(|pool| states.get_key_value(pool)) else {
        return;
    };
    *reason = match reason.starts_with(ORDERED) {
        true => format!("{reason}; {state}"),
        false => format!("pool {pool} orders no machine now: {state}"),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reasons;
    use muster_model::command::Command;
    use muster_model::ids::JobId;
    use muster_model::workers::fleet::{Limits, PoolScale};
    use muster_state::test_state::{TestJob, TestState, at, worker_spec};

    #[test]
    fn reason_names_the_pool_that_a_task_waits_for_and_its_state() {
        let mut test = TestState::new();
        let pool = |gpus| PoolSpec {
            max: 2,
            template: Some(Box::new(worker_spec("template", 8, gpus))),
            ..PoolSpec::default()
        };
        let pools = BTreeMap::from([("cpu".to_owned(), pool(0)), ("gpu".to_owned(), pool(2))]);
        let job = test.submit(&TestJob::new().task(&[]).gpus(1));
        let reason = |test: &TestState| {
            let job = test.state.job(JobId(job)).expect("there");
            Reasons::new(&test.state, Tick(test.tick)).of_job(job).expect("it waits")
        };
        assert_eq!(reason(&test), "the cluster has no workers");
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
        assert_eq!(reason(&test), "no machine is ordered yet in pool gpu");
        for pool in ["cpu", "gpu"] {
            let scale = PoolScale { desired: 1, ..PoolScale::default() };
            test.apply(Command::Scale { pool: pool.to_owned(), based_on: 0, scale });
        }
        let mut found = reason(&test);
        assert_eq!(found, "waits for a machine of pool gpu");
        let states = BTreeMap::from([("gpu".to_owned(), "the provider failed: no answer".to_owned())]);
        add_pool_state(&mut found, &states);
        assert_eq!(found, "waits for a machine of pool gpu; the provider failed: no answer");
        let mut found = "no machine is ordered yet in pool gpu".to_owned();
        add_pool_state(&mut found, &states);
        assert_eq!(found, "pool gpu orders no machine now: the provider failed: no answer");
    }

    /// The reason of a task with a GPU in a cluster whose only worker is busy, with these limits.
    fn limited(limits: Limits, quota: Option<&str>) -> String {
        reason_beside_busy_worker(limits, quota, None)
    }

    fn reason_beside_busy_worker(limits: Limits, quota: Option<&str>, scale: Option<PoolScale>) -> String {
        let mut test = TestState::with_worker(1);
        let holder = test.submit(&TestJob::new().task(&[]).gpus(1));
        test.place(at(holder, 0, 0), &[0]).expect("placed");
        let pool = PoolSpec {
            max: 9,
            micro_usd_per_hour: Some(20),
            quota: quota.map(str::to_owned),
            template: Some(Box::new(worker_spec("template", 8, 1))),
            ..PoolSpec::default()
        };
        let pools = BTreeMap::from([("default".to_owned(), pool)]);
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, limits, ..Fleet::default() }) });
        if let Some(scale) = scale {
            test.apply(Command::Scale { pool: "default".to_owned(), based_on: 0, scale });
        }
        let job = test.submit(&TestJob::new().task(&[]).gpus(1));
        let job = test.state.job(JobId(job)).expect("there");
        Reasons::new(&test.state, Tick(test.tick)).of_job(job).expect("it waits")
    }

    #[test]
    fn reason_names_a_pool_during_its_pause_although_a_worker_is_only_busy() {
        for (retry_at, reason) in [
            (Tick(u64::MAX), "no machine is ordered yet in pool default"),
            (Tick(0), "other tasks use the resources"),
        ] {
            let scale = PoolScale { desired: 1, failures: 1, retry_at, ..PoolScale::default() };
            assert_eq!(reason_beside_busy_worker(Limits::default(), None, Some(scale)), reason);
        }
    }

    #[test]
    fn reason_names_a_quota_or_the_cost_limit_that_prevents_a_machine() {
        let cost = |micro_usd| Limits { micro_usd_per_hour: Some(micro_usd), ..Limits::default() };
        let quota = |gpus| Limits { quotas: BTreeMap::from([("eu".to_owned(), gpus)]), ..Limits::default() };
        let busy = "other tasks use the resources";
        for (limits, reason) in [
            (cost(40), busy),
            (cost(39), "pool default orders no more machines, because `max_usd_per_hour` is reached"),
            (quota(2), busy),
            (quota(1), "pool default orders no more machines, because the quota `eu` is used up"),
        ] {
            let uses_quota = !limits.quotas.is_empty();
            assert_eq!(limited(limits, uses_quota.then_some("eu")), reason);
        }
    }

    #[test]
    fn reason_names_what_machines_have_less_than_their_template() {
        let mut test = TestState::new();
        let template = Some(Box::new(worker_spec("template", 8, 2)));
        let pools =
            BTreeMap::from([("default".to_owned(), PoolSpec { max: 4, template, ..PoolSpec::default() })]);
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
        let job = test.submit(&TestJob::new().task(&[]).gpus(2));
        let reason = |test: &TestState| {
            let job = test.state.job(JobId(job)).expect("there");
            Reasons::new(&test.state, Tick(test.tick)).of_job(job).expect("it waits")
        };
        assert_eq!(reason(&test), "no machine is ordered yet in pool default");
        test.register("w1", 1, "a", &[]);
        let small = "the machines of pool default are too small: they have 1 GPU instead of 2";
        let next = "next try at 1970-01-01T00:01:00.000Z, or now with `muster pool retry default`";
        assert_eq!(reason(&test), format!("{small}; {next}"));
        test.tick += 60_000;
        assert_eq!(reason(&test), format!("{small}; the pool tries another machine"));
        // Another template may be right.
        let template = Some(Box::new(worker_spec("template", 16, 2)));
        let pools =
            BTreeMap::from([("default".to_owned(), PoolSpec { max: 4, template, ..PoolSpec::default() })]);
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
        assert_eq!(reason(&test), "no machine is ordered yet in pool default");
    }
}
