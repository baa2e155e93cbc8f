//! What budgets and cost reports leave out, as text for their users.

use crate::access::visible::{sees_job, sees_queue};
use crate::queues::namespaces::is_set_up;
use muster_model::cost::accounting::price::{PRICE_LABEL, label_warning, price_of};
use muster_model::cost::budget::{Budget, OnExceed, Scope};
use muster_model::ids::JobId;
use muster_model::values::nearest::nearest;
use muster_model::workers::worker::WorkerState;
use muster_security::access::call;
use muster_state::{Job, State};

/// Maximum number of names in a message.
const SHOWN: usize = 5;

fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let shown = names.by_ref().take(SHOWN).collect::<Vec<_>>().join(", ");
    (!shown.is_empty()).then(|| shown + names.next().map_or("", |_| ", …"))
}

/// Warns of price labels that cannot be read.
pub(super) fn warn_of_prices(state: &State) {
    let warnings = state.workers().filter_map(|worker| label_warning(&worker.spec));
    warnings.take(SHOWN).for_each(call::warn);
}

/// The machines whose work no budget counts.
pub(super) fn unpriced(state: &State) -> Vec<String> {
    let fleet = state.fleet();
    let workers = state.workers().filter(|worker| worker.state != WorkerState::Lost).map(|it| &it.spec);
    let workers = workers.filter(|spec| price_of(spec, fleet).is_none());
    let workers = listed(workers.map(|spec| spec.name.as_str()));
    // Workers can have prices of their own.
    let is_empty = |pool: &str| state.workers().all(|worker| worker.spec.pool != pool);
    let pools = fleet.pools.iter().filter(|(name, it)| it.micro_usd_per_hour.is_none() && is_empty(name));
    let pools = listed(pools.map(|(name, _)| name.as_str()));
    let text = |kind: &str, names: String| format!("{kind} without a price ({names}); set `{PRICE_LABEL}`");
    workers.map(|it| text("workers", it)).into_iter().chain(pools.map(|it| text("pools", it))).collect()
}

/// The queues or replicas that seem to belong to the scope, and that its budget does not count.
pub(super) fn outside(state: &State, scope: &Scope, budget: Budget) -> Option<String> {
    match scope {
        Scope::Queue(queue) if !budget.has_children => {
            let specs = state.queue_settings().specs();
            let is_below = |name: &&str| specs.above(name).skip(1).any(|(above, _)| above == queue);
            let below = specs.keys().map(String::as_str).filter(is_below);
            let names = listed(below.filter(|name| sees_queue(state, name)))?;
            Some(format!("the queues below it ({names}); set it with `--include children`"))
        }
        Scope::Job(id) if state.job(*id).is_some_and(|job| job.spec.deploys()) => {
            Some("the replicas of its services; the budget of their queue does".to_owned())
        }
        _ => None,
    }
}

/// Warns of what a new budget does not cover.
pub(super) fn warn_of_gaps(state: &State, scope: &Scope, budget: Budget) {
    if let Scope::Queue(queue) = scope
        && !is_set_up(state, queue)
        && !state.queues().contains_key(queue.as_str())
        && state.ledger().accounts().all(|account| account.key.queue != *queue)
    {
        let known = state.queues().keys().chain(state.queue_settings().specs().keys()).map(String::as_str);
        let known: Vec<&str> = known.filter(|name| !name.is_empty() && sees_queue(state, name)).collect();
        let near = nearest(queue, known.iter().copied()).map(|near| format!("; did you mean {near}?"));
        call::warn(format!("queue {queue} does not exist yet{}", near.unwrap_or_default()));
    }
    for gap in outside(state, scope, budget).into_iter().chain(unpriced(state)) {
        call::warn(format!("the budget of {scope} does not cover {gap}"));
    }
    warn_of_prices(state);
}

/// Warns of each setting of the current budget that a new one takes back to its default.
pub(super) fn warn_of_resets(state: &State, scope: &Scope, new: Budget, is_default_action: bool) {
    let Some(old) = state.ledger().budgets().get(scope).map(|row| row.budget) else { return };
    for (is_reset, option, value) in [
        (is_default_action && old.on_exceed != OnExceed::default(), "on-exceed", old.on_exceed.as_str()),
        (old.has_children && !new.has_children, "include", super::cost::CHILDREN),
        (old.has_cpu_tasks && !new.has_cpu_tasks, "include", super::cost::CPU_TASKS),
    ] {
        if is_reset {
            call::warn(format!(
                "the budget of {scope} no longer has `--{option} {value}`; repeat it to keep it"
            ));
        }
    }
}

/// Names those of the jobs that are still held after a change of their budget.
pub(super) fn warn_of_held(state: &State, jobs: &[JobId]) {
    let held = jobs.iter().filter_map(|id| state.job(*id));
    let held = held.filter(|job| job.held && job.ended.is_none() && sees_job(state, job.id));
    let (spent, free): (Vec<&Job>, Vec<&Job>) =
        held.partition(|job| state.budgets_of(job).any(|(_, row)| row.holds()));
    for (jobs, next) in [(spent, "a budget of theirs is spent"), (free, "`muster release ID` continues one")]
    {
        let ids: Vec<String> = jobs.iter().map(|job| job.id.to_string()).collect();
        if let Some(ids) = listed(ids.iter().map(String::as_str)) {
            call::warn(format!("jobs that are still held: {ids}; {next}"));
        }
    }
}
