//! What budgets and cost reports leave out, as text for their users.

use crate::access::visible::{sees_job, sees_queue};
use crate::jobs::placing::impossible;
use crate::service::Service;
use muster_documents::faults::{ClusterFaultDoc, FaultKind};
use muster_model::cost::accounting::price::{PRICE_LABEL, label_warning};
use muster_model::cost::budget::{OnExceed, Scope};
use muster_model::ids::JobId;
use muster_model::values::nearest::nearest;
use muster_node::error::ApiError;
use muster_scheduler::Shortfall;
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

/// How a worker gets a price.
const SET_PRICE: &str = "start each worker with `--label usd_per_hour=N`, or set `usd_per_hour` for its pool";

/// Refuses a budget that nothing can spend, because it would look like a limit.
pub(crate) fn check_prices(state: &State) -> Result<(), Shortfall> {
    if state.is_free_of_charge() {
        let message = "no worker and no pool has a price above 0, so a budget in USD would limit nothing";
        return Err(Shortfall { message: message.to_owned(), hint: SET_PRICE.to_owned() });
    }
    Ok(())
}

impl Service {
    /// [`check_prices`] for a call that brings a budget.
    pub(crate) fn check_prices(&self) -> Result<(), ApiError> {
        self.forward.read(check_prices).map_err(impossible)
    }
}

/// The workers on which jobs escape their budgets.
pub(crate) fn price_faults(state: &State) -> Vec<ClusterFaultDoc> {
    if !state.has_budgets() {
        return Vec::new();
    }
    let fault = |name: &String| {
        let text = format!("worker {name} has no price, so no budget counts its work");
        let fault = ClusterFaultDoc::new(FaultKind::WorkerUnpriced, text).with_hint(SET_PRICE);
        ClusterFaultDoc { workers: vec![name.clone()], ..fault }
    };
    state.unpriced_workers().map(|spec| fault(&spec.name)).collect()
}

/// The machines whose work no budget counts.
pub(super) fn unpriced(state: &State) -> Vec<String> {
    let fleet = state.fleet();
    let workers = listed(state.unpriced_workers().map(|spec| spec.name.as_str()));
    // Workers can have prices of their own.
    let is_empty = |pool: &str| state.workers().all(|worker| worker.spec.pool != pool);
    let pools = fleet.pools.iter().filter(|(name, it)| it.micro_usd_per_hour.is_none() && is_empty(name));
    let pools = listed(pools.map(|(name, _)| name.as_str()));
    let text = |kind: &str, names: String| format!("{kind} without a price ({names}); set `{PRICE_LABEL}`");
    workers.map(|it| text("workers", it)).into_iter().chain(pools.map(|it| text("pools", it))).collect()
}

/// The replicas that seem to belong to the scope, and that its budget does not count.
pub(super) fn outside(state: &State, scope: &Scope) -> Option<String> {
    match scope {
        Scope::Job(id) if state.job(*id).is_some_and(|job| job.spec.deploys()) => {
            Some("the replicas of its services; the budget of their queue does".to_owned())
        }
        _ => None,
    }
}

/// Warns of what a new budget does not cover.
pub(super) fn warn_of_gaps(state: &State, scope: &Scope) {
    if let Scope::Queue(queue) = scope
        && !state.has_queue(queue)
        && state.ledger().accounts().all(|account| account.key.queue != *queue)
    {
        let known = state.queues().keys().chain(state.queue_settings().specs().keys()).map(String::as_str);
        let known: Vec<&str> = known.filter(|name| !name.is_empty() && sees_queue(state, name)).collect();
        let near = nearest(queue, known.iter().copied()).map(|near| format!("; did you mean {near}?"));
        call::warn(format!("queue {queue} does not exist yet{}", near.unwrap_or_default()));
    }
    for gap in outside(state, scope).into_iter().chain(unpriced(state)) {
        call::warn(format!("the budget of {scope} does not cover {gap}"));
    }
    warn_of_prices(state);
}

/// Warns if a new budget without an action takes that of the current one back to its default.
pub(super) fn warn_of_reset(state: &State, scope: &Scope) {
    let old = state.ledger().budgets().get(scope).map(|row| row.budget.on_exceed);
    if let Some(action) = old.filter(|action| *action != OnExceed::default()).map(OnExceed::as_str) {
        call::warn(format!(
            "the budget of {scope} no longer has `--on-exceed {action}`; repeat it to keep it"
        ));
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
