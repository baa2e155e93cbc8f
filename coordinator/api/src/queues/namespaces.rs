//! Namespaces: their queues and settings, and warnings about what still crosses them.

use super::checks::{amounts, model_warnings};
use crate::access::users::checked;
use crate::service::{Service, changed};
use muster_calls::queues::{NamespaceDoc, NamespaceUpdate, NamespacesDoc};
use muster_model::access::grants::{AccessChange, DEFAULT_NAMESPACE};
use muster_model::access::owner::SharingChange;
use muster_model::command::{Command, Request};
use muster_model::cost::budget::Scope;
use muster_model::queues::namespaces::NamespaceSpec;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The queues of each namespace.
fn all(state: &State) -> BTreeMap<&str, BTreeSet<&str>> {
    let (specs, access) = (state.queue_settings().specs(), state.access());
    let mut all: BTreeMap<&str, BTreeSet<&str>> =
        specs.namespaces.specs.keys().map(|name| (name.as_str(), BTreeSet::new())).collect();
    let named = specs.keys().chain(access.namespaces().keys()).chain(state.jobs().map(|job| &job.spec.queue));
    for queue in named.map(String::as_str).chain(["default"]).filter(|queue| *queue != ALL_QUEUES) {
        all.entry(access.namespace_of(queue)).or_default().insert(queue);
    }
    all
}

fn spec_of(state: &State, name: &str) -> NamespaceSpec {
    state.queue_settings().specs().namespaces.specs.get(name).cloned().unwrap_or_default()
}

fn document(state: &State, name: &str, queues: &BTreeSet<&str>) -> NamespaceDoc {
    let (spec, budget) =
        (spec_of(state, name), state.ledger().budgets().get(&Scope::Namespace(name.to_owned())));
    NamespaceDoc {
        name: name.to_owned(),
        queues: queues.iter().map(ToString::to_string).collect(),
        limits: spec
            .limits
            .iter()
            .map(|(counted, most)| format!("{counted}={}", counted.number(*most)))
            .collect(),
        preempt_across: state.queue_settings().specs().namespaces.preempts_across(name),
        budget_usd: budget.map(|row| row.budget.micro_usd as f64 / 1e6),
    }
}

/// The queues whose jobs can ask for any priority, and so preempt those of another namespace.
pub(crate) fn preempting_others(state: &State) -> Vec<&str> {
    let (specs, mut open) = (state.queue_settings().specs(), all(state));
    open.retain(|name, _| specs.namespaces.preempts_across(name));
    let exposed = open.iter().filter(|(_, queues)| queues.iter().any(|queue| specs.is_preemptible(queue)));
    let exposed: Vec<&str> = exposed.map(|(name, _)| *name).take(2).collect();
    let queues = open
        .into_iter()
        .filter(|(name, _)| exposed.iter().any(|other| other != name))
        .flat_map(|(_, queues)| queues);
    queues.filter(|queue| specs.inherited(queue, |spec| spec.priorities).is_none()).collect()
}

/// Sets `--preempt-across`, and warns if `on` has no effect yet or does not last.
fn set_across(state: &State, name: &str, spec: &mut NamespaceSpec, across: bool) {
    let is_raised = state.rules().priorities_spare_work();
    spec.preempts_only_within = !across;
    spec.preempts_across = across && is_raised;
    let mut all = state.queue_settings().specs().namespaces.specs.iter();
    if across && !is_raised {
        call::warn("this becomes `off` at the end of the upgrade; set it again then".to_owned());
    } else if across && !all.any(|(other, it)| other != name && it.preempts_across) {
        call::warn(
            "priorities cross only between namespaces that both have `--preempt-across on`".to_owned(),
        );
    }
}

/// A warning if a queue is in another namespace than the queue above it.
pub(crate) fn foreign_parent(state: &State, queue: &str, parent: &str) -> Option<String> {
    let (own, above) = (state.access().namespace_of(queue), state.access().namespace_of(parent));
    (parent != ALL_QUEUES && own != above).then(|| {
        format!(
            "queue {queue} is in namespace {own}, so its users share the quota of {parent} in namespace \
             {above}; to move it: muster queue set {queue} --namespace {above}"
        )
    })
}

/// Warns if a setting is for a namespace without queues, as after a typing mistake.
pub(crate) fn warn_if_empty(state: &State, name: &str) {
    if name != DEFAULT_NAMESPACE && !state.access().namespaces().values().any(|known| known == name) {
        call::warn(format!("namespace {name} has no queue yet: muster queue set QUEUE --namespace {name}"));
    }
}

/// The warning about the jobs that move with a queue.
///
/// # Errors
/// A service or a secret holds the queue, or its ended jobs would move too because the upgrade is not finished.
fn check_move(state: &State, queue: &str, to: &str) -> Result<Option<String>, ApiError> {
    let from = state.access().namespace_of(queue);
    if from == to {
        return Ok(None);
    }
    // During an upgrade, `apply` does not look at secrets.
    state.check_no_service(queue).and_then(|()| state.check_no_secrets(queue, to))?;
    let jobs = || state.jobs().filter(|job| job.spec.queue == queue);
    let has_ended_jobs =
        || jobs().any(|job| job.ended.is_some()) || state.archived().values().any(|job| job.queue == queue);
    if !state.rules().ended_jobs_keep_their_namespace() && has_ended_jobs() {
        return Err(ApiError::UpgradeUnderWay(format!(
            "queue {queue} cannot move during this upgrade: its ended jobs would leave namespace {from}"
        )));
    }
    let unfinished = jobs().filter(|job| job.ended.is_none()).count();
    Ok((unfinished > 0).then(|| {
        format!(
            "the unfinished jobs of the queue ({unfinished}) have moved to namespace {to}, whose users can read their \
             logs, and whose admins their variables and workdirs; ended jobs stay in {from}; to undo this: \
             muster queue set {queue} --namespace {from}"
        )
    }))
}

impl Service {
    /// `muster queue set`: moves a queue and its unfinished jobs to a namespace. Returns 0 if it was there already.
    pub async fn set_namespace(
        &self,
        request: Request,
        queue: &str,
        namespace: &str,
    ) -> Result<u64, ApiError> {
        let change = AccessChange::SetNamespace {
            queue: checked("queue", queue)?,
            namespace: checked("namespace", namespace)?,
        };
        self.forward.catch_up().await?;
        let warning = self.forward.read(|state| check_move(state, queue, namespace))?;
        let of_stored = self.warning_of_stored_jobs(queue, namespace).await?;
        let reply = self.forward.one(Command::ChangeAccess { request, change: Box::new(change) }).await?;
        warning.into_iter().chain(of_stored).for_each(call::warn);
        // The queue has moved, whether this member can learn it or not.
        let _ = self.forward.catch_up().await;
        self.forward.read(|state| {
            let near = state
                .queue_settings()
                .specs()
                .iter()
                .filter(|(name, spec)| *name == queue || spec.parent == queue);
            near.filter_map(|(name, spec)| foreign_parent(state, name, &spec.parent)).for_each(call::warn);
        });
        Ok(changed(&reply))
    }

    /// `muster namespace list`.
    pub async fn list_namespaces(&self) -> Result<NamespacesDoc, ApiError> {
        self.forward.catch_up().await?;
        Ok(self.forward.read(|state| {
            let seen = all(state).into_iter().filter(|(name, _)| call::sees(name));
            NamespacesDoc { namespaces: seen.map(|(name, queues)| document(state, name, &queues)).collect() }
        }))
    }

    /// `muster namespace set`. Running tasks continue above a new limit.
    pub async fn update_namespace(
        &self,
        request: Request,
        name: &str,
        asked: NamespaceUpdate,
    ) -> Result<NamespaceDoc, ApiError> {
        self.forward.catch_up().await?;
        let mut spec = self.forward.read(|state| spec_of(state, name));
        let mut settings = Vec::new();
        for (counted, amount) in amounts(&asked.limit.unwrap_or_default())? {
            spec.limits.remove(&counted);
            spec.limits.extend(amount.map(|amount| (counted.clone(), amount)));
            settings.push(QueueSetting::UserLimit(counted, amount));
        }
        if let Some(across) = asked.preempt_across {
            self.forward.read(|state| set_across(state, name, &mut spec, across));
        }
        self.forward.read(|state| {
            let mut after = state.queue_settings().specs().clone();
            Arc::make_mut(&mut after.namespaces).specs.insert(name.to_owned(), spec.clone());
            let models = model_warnings(state, &QueueChange::Set { queue: String::new(), settings });
            models.into_iter().chain(super::size_warnings(state, &after)).for_each(call::warn);
            warn_if_empty(state, name);
        });
        let change = Box::new(SharingChange::SetNamespace { name: checked("namespace", name)?, spec });
        self.forward.one(Command::ChangeSharing { request, change }).await?;
        self.forward.catch_up().await.map_err(ApiError::unconfirmed)?;
        Ok(self.forward.read(|state| document(state, name, &all(state).remove(name).unwrap_or_default())))
    }
}
