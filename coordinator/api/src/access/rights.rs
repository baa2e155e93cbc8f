//! Applies the rule for owners to the current caller. The use case has checked the namespace before, so a
//! refusal only names what the caller may see.

use muster_model::access::grants::Role;
use muster_model::access::owner::{Act, Object, ObjectKind, decide};
use muster_model::artifacts::artifact_name::publication;
use muster_model::cost::budget::{OnExceed, Scope, usd};
use muster_model::ids::JobId;
use muster_model::jobs::job_spec::{DEFAULT_PRIORITY, JobSpec, TaskCommon};
use muster_model::services::service::ServiceId;
use muster_model::time::Wall;
use muster_node::error::ApiError;
use muster_security::access::{Needs, call};
use muster_state::{Job, State};
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeSet;

/// The highest role of the caller in a namespace. The member itself may do everything.
pub(crate) fn role_in(namespace: &str) -> Role {
    call::current()
        .map_or(Role::Admin, |call| Role::highest(&call.caller.grants, namespace).unwrap_or(Role::Viewer))
}

pub(crate) fn is_contributor(namespace: &str) -> bool {
    role_in(namespace) == Role::Contributor
}

pub(crate) fn denied(message: String, hint: impl Into<String>) -> ApiError {
    ApiError::Denied { message, hint: hint.into() }
}

/// Checks that the caller may act on an object, or that it does not exist.
pub(crate) fn check(state: &State, act: Act, object: &Object) -> Result<(), ApiError> {
    check_as(state, act, object, &call::caller().user)
}

/// The same for the user of a job, who differs from the caller if people share a token.
fn check_as(state: &State, act: Act, object: &Object, user: &str) -> Result<(), ApiError> {
    let Some(held) = state.ownership(object) else { return Ok(()) };
    if decide(user, role_in(&object.namespace), act, object.kind, &held) {
        return Ok(());
    }
    let hint = match (act, object.kind) {
        (Act::Protect, _) | (_, ObjectKind::Job) => "ask its owner or an operator".to_owned(),
        (Act::Change, ObjectKind::Secret) => {
            let name = &object.name;
            format!(
                "choose another name, as in MY_{name}, and write `secrets: {{{name}: {{from: MY_{name}}}}}` in your \
                 job; or ask its owner or an operator"
            )
        }
        _ => {
            let users: Vec<&str> = held.users.iter().map(String::as_str).chain([user]).collect();
            format!(
                "its owner or an operator can share it: muster owner set {object} --users {}",
                users.join(",")
            )
        }
    };
    Err(denied(held.refusal(object), hint))
}

/// Checks an object of the current call, if the table of calls says that the call changes its kind.
pub(crate) fn check_call(state: &State, object: &Object) -> Result<(), ApiError> {
    let changes = call::current().is_some_and(|call| call.rule.needs == Needs::Owner(object.kind));
    if changes { check(state, Act::Change, object) } else { Ok(()) }
}

/// The same for a job.
pub(crate) fn check_job(state: &State, id: JobId, queue: &str) -> Result<(), ApiError> {
    check_call(state, &state.job_object(id, queue))
}

/// Checks that `user` may replace or delete an object, and warns if it is that of another user.
pub(crate) fn check_replace(state: &State, object: &Object, user: &str) -> Result<(), ApiError> {
    check(state, Act::Change, object)?;
    if let Some(held) = state.ownership(object).filter(|held| held.owner != user) {
        call::warn(format!("{object} was that of user {}", held.owner));
    }
    Ok(())
}

/// Warns that a change includes objects of these other users. `what` is as in `jobs`.
pub(crate) fn warn_of_others(what: &str, others: &BTreeSet<&str>) {
    let named: Vec<&str> = others.iter().copied().take(10).collect();
    if !named.is_empty() {
        let more = if others.len() > named.len() { " and more" } else { "" };
        call::warn(format!("this included {what} of other users: {}{more}", named.join(", ")));
    }
}

/// The highest role of a user in a namespace, also from a current login.
pub(crate) fn role_of(state: &State, user: &str, namespace: &str) -> Option<Role> {
    let access = state.access();
    let mut logins = access.tokens().iter().filter(|(_, token)| token.user == user);
    Role::highest(&access.grants_of(user), namespace).or_else(|| {
        logins.find_map(|(id, _)| Role::highest(&access.grants_of_token(id, Wall(wall_ms())), namespace))
    })
}

/// Warns of names that may be typing mistakes.
pub(crate) fn warn_of_strangers<'a>(
    state: &State,
    users: impl IntoIterator<Item = &'a String>,
    namespace: &str,
) {
    for user in users.into_iter().take(100).filter(|user| role_of(state, user, namespace).is_none()) {
        call::warn(format!("{user:?} is no contributor of namespace {namespace}, or is not logged in"));
    }
}

/// Refuses a priority above the default of the queue for a contributor.
pub(crate) fn check_priority(state: &State, queue: &str, priority: u8) -> Result<(), ApiError> {
    let range = state.queue_settings().specs().inherited(queue, |spec| spec.priorities);
    let most = range.map_or(DEFAULT_PRIORITY, |(low, _)| low.max(DEFAULT_PRIORITY));
    if priority <= most || !is_contributor(state.access().namespace_of(queue)) {
        return Ok(());
    }
    let hint =
        format!("set {most} or less; an operator can raise it with `muster update ID --priority {priority}`");
    Err(denied(format!("the role contributor allows priorities up to {most}, not {priority}"), hint))
}

/// Refuses more time for a contributor's running task, which may have overtaken others because it was short.
pub(crate) fn check_extension(
    state: &State,
    id: muster_model::ids::JobId,
    task: Option<muster_model::ids::TaskNo>,
    timeout_ms: Option<u64>,
) -> Result<(), ApiError> {
    let job = state.job(id).filter(|job| is_contributor(state.namespace_of_job(job)));
    let Some(job) = job else { return Ok(()) };
    let live = state.live_of_job(id).filter(|attempt| task.is_none_or(|task| task == attempt.at.task));
    let mut limits = live.filter_map(|attempt| job.common(attempt.at.task).timeout_ms);
    if limits.any(|old| timeout_ms.is_none_or(|new| new > old)) {
        let message = format!("the role contributor cannot extend the time limit of job {id} while it runs");
        return Err(denied(message, "ask an operator"));
    }
    Ok(())
}

/// Checks all that a new job of `user` uses or changes, and gives it the role for later checks.
pub(crate) fn admit(state: &State, spec: &mut JobSpec, user: &str) -> Result<(), ApiError> {
    let namespace = state.access().namespace_of(&spec.queue);
    check_priority(state, &spec.queue, spec.priority)?;
    let mut has_objects = !spec.objectives.is_empty();
    if has_objects
        && let Err(error) = check_as(state, Act::Change, &ObjectKind::Slo.of(namespace, &spec.name), user)
    {
        call::warn(format!("`slo` has no effect: {error}; give the job another name"));
    }
    for common in &spec.commons {
        for (act, object) in objects_of(state, &spec.queue, common) {
            if role_in(&object.namespace) == Role::Viewer {
                let message = format!("the job uses {object} of the namespace that its queue had before");
                return Err(denied(message, "submit its job file again"));
            }
            check_as(state, act, &object, user)?;
            has_objects = true;
        }
        if let Some(gate) = common.approval.as_ref().filter(|gate| !gate.users.is_empty()) {
            warn_of_strangers(state, &gate.users, namespace);
            if gate.needs_second_person && gate.users.iter().all(|name| name == user) {
                call::warn(format!("no user can approve: `users` has only {user}, who is no second person"));
            }
        }
        if let Some(service) = common.service() {
            let id = ServiceId { namespace: namespace.to_owned(), name: service.name.clone() };
            state
                .surprises_of_deployment(&id, service, user)
                .iter()
                .for_each(|it| call::warn(format!("the job {it}")));
            // Replicas would get a priority above the default.
            spec.passes_priority |= is_contributor(namespace);
        }
    }
    spec.role = Some(role_in(namespace)).filter(|role| has_objects && *role != Role::Submitter);
    Ok(())
}

/// Checks that `user` may use those secrets of a job that exist.
pub(crate) fn check_secret_use(state: &State, spec: &JobSpec, user: &str) -> Result<(), ApiError> {
    let mut all = spec.commons.iter().flat_map(|task| state.secrets_of(&spec.queue, task));
    all.try_for_each(|id| check_as(state, Act::Use, &ObjectKind::Secret.of(&id.namespace, &id.name), user))
}

/// Whether `user` can submit to the queue with these secrets.
pub(crate) fn may_use(
    state: &State,
    queue: &str,
    secrets: &[muster_model::access::secret::SecretId],
    user: &str,
) -> bool {
    role_in(state.access().namespace_of(queue)) != Role::Viewer
        && secrets.iter().all(|id| {
            role_in(&id.namespace) != Role::Viewer
                && check_as(state, Act::Use, &ObjectKind::Secret.of(&id.namespace, &id.name), user).is_ok()
        })
}

fn objects_of(state: &State, queue: &str, task: &TaskCommon) -> Vec<(Act, Object)> {
    let namespace = state.access().namespace_of(queue);
    let secrets =
        state.secrets_of(queue, task).map(|id| (Act::Use, ObjectKind::Secret.of(&id.namespace, &id.name)));
    let service = task.service().map(|service| ObjectKind::Service.of(namespace, &service.name));
    let names = task.artifacts.iter().flat_map(|it| &it.outputs).flat_map(|output| &output.names);
    let published = names
        .chain(task.service().and_then(|service| Some(&service.capture.as_ref()?.collection)))
        .filter_map(|name| publication(name).ok())
        .flat_map(|(name, alias)| Object::published(namespace, name, alias));
    secrets.chain(published.chain(service).map(|object| (Act::Change, object))).collect()
}

/// Lets only operators continue a job while a budget of an operator is spent. The budget in the job's own file
/// belongs to its user.
pub(crate) fn check_budgets(state: &State, job: &Job, verb: &str) -> Result<(), ApiError> {
    let namespace = state.namespace_of_job(job);
    for (scope, row) in state.budgets_of(job) {
        let is_own = row.month.is_none() && job.spec.budget == Some(row.budget);
        let (of, within) = if matches!(scope, Scope::Namespace(_)) {
            (" of the cluster", None)
        } else {
            ("", Some(namespace))
        };
        if row.acted
            && row.budget.on_exceed != OnExceed::Warn
            && !is_own
            && !call::has(Role::Operator, within)
        {
            let (spent, limit, id) = (usd(row.spent), usd(row.budget.micro_usd), job.id);
            return Err(denied(
                format!(
                    "{scope} has spent {spent} USD of its budget of {limit} USD, so only an operator{of} may {verb} job {id}"
                ),
                format!(
                    "an operator runs `muster {verb} {id}`, or raises the budget: muster budget set {scope} --usd N"
                ),
            ));
        }
    }
    Ok(())
}

/// Warns that a job continues without a limit, because a budget acts only once.
pub(crate) fn warn_of_spent_budgets(state: &State, job: &Job) {
    for (scope, row) in state.budgets_of(job) {
        if row.acted && row.budget.on_exceed != OnExceed::Warn {
            call::warn(format!(
                "the budget of {scope} is spent and does not stop this work again; for a new limit, run \
                 `muster budget set {scope} --usd N`"
            ));
        }
    }
}
