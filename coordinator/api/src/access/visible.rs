//! Which jobs and queues the current caller may see or change. A job that the caller may not see does not
//! exist for the caller.

use super::rights::{denied, is_contributor};
use muster_calls::Need;
use muster_model::ids::JobId;
use muster_node::error::ApiError;
use muster_security::access::{Forbidden, call};
use muster_state::{Job, State};

/// Stands for an attempt of a namespace that the caller may not see.
const HIDDEN: &str = "(other namespace)";
/// Maximum number of queues that a hint names.
const NAMED_QUEUES_MAX: usize = 10;

/// Whether the caller may see this queue. That says nothing about its ended jobs.
pub(crate) fn sees_queue(state: &State, queue: &str) -> bool {
    call::sees(state.access().namespace_of(queue))
}

/// Whether the caller may see the job with this ID. False if it is neither in memory nor archived.
pub(crate) fn sees_job(state: &State, id: JobId) -> bool {
    state.namespace_of_id(id).is_some_and(call::sees)
}

/// Checks that the caller may make the current call for a job. A stream or a wait of the call
/// ends when that no longer holds.
///
/// # Errors
/// The caller may only see the job, or not even that.
pub(crate) fn check_job(state: &State, id: JobId, queue: &str) -> Result<(), ApiError> {
    check_namespace_of(id, queue, state.namespace_of_id(id).ok_or(ApiError::NoJob(id.0))?)
}

/// The same for a job whose namespace is known.
pub(crate) fn check_namespace_of(id: JobId, queue: &str, namespace: &str) -> Result<(), ApiError> {
    if call::may(namespace) {
        call::concerns(id, namespace);
        return Ok(());
    }
    if !call::sees(namespace) {
        return Err(ApiError::NoJob(id.0));
    }
    Err(forbidden(queue, namespace))
}

/// Checks that the caller may make the current call for this queue.
///
/// # Errors
/// The caller lacks the role there, or is a contributor and would create the queue.
pub(crate) fn check_queue(state: &State, queue: &str) -> Result<(), ApiError> {
    let namespace = state.access().namespace_of(queue);
    if call::may(namespace) && (!is_contributor(namespace) || state.is_set_up(queue)) {
        return Ok(());
    }
    if sees_queue(state, queue) && state.is_set_up(queue) {
        return Err(forbidden(queue, namespace));
    }
    // The same for a queue of another namespace, and for one that the caller may not create.
    let open = state.queues_open_to(&call::caller().user);
    let own: Vec<&str> = open.into_iter().filter(|it| call::may(state.access().namespace_of(it))).collect();
    let hint = match own.len() {
        0 => {
            "`muster queue list` lists the queues that you may see; an admin adds one with `muster queue set`"
                .to_owned()
        }
        1..=NAMED_QUEUES_MAX => format!("name a queue that you may use, as with --queue: {}", own.join(", ")),
        _ => format!("name a queue of `muster queue list`, such as {}", own[..NAMED_QUEUES_MAX].join(", ")),
    };
    Err(denied(format!("your namespaces have no queue {queue:?} that you may use"), hint))
}

fn forbidden(queue: &str, namespace: &str) -> ApiError {
    let needed = call::current().map_or_else(Need::default, |call| call.rule.needed());
    let denied = Box::new(Forbidden::current(needed));
    ApiError::ForeignQueue { denied, queue: queue.to_owned(), namespace: namespace.to_owned() }
}

/// The name of an attempt for documents about workers and GPUs, which all users may read.
pub(crate) fn name_of(state: &State, job: &Job, name: String) -> String {
    if sees_job(state, job.id) { name } else { HIDDEN.to_owned() }
}

/// The ID of a job for those documents, or 0 if the caller may not see it.
pub(crate) fn id_of(state: &State, id: JobId) -> u64 {
    if sees_job(state, id) { id.0 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::{AccessChange, Grant, Role};
    use muster_model::command::{Command, Request};
    use muster_security::access::call::{Call, Identity, within};
    use muster_security::access::rule_of;
    use std::sync::Arc;

    /// The code of the error for a job in queue `research` of namespace `vision`.
    async fn checked(path: &str, role: Role, namespace: &str) -> &'static str {
        let mut test = muster_state::test_state::TestState::new();
        test.submit(&muster_state::test_state::TestJob::new().queue("research").task(&[]));
        let (queue, of) = ("research".to_owned(), "vision".to_owned());
        let change = Box::new(AccessChange::SetNamespace { queue, namespace: of });
        let request = Request { id: "r".to_owned(), user: "ann".to_owned() };
        test.apply(Command::ChangeAccess { request, change });
        let (name, rule) = rule_of(path).expect("a call");
        let grants = vec![Grant { role, namespace: Some(namespace.to_owned()) }];
        let caller = Identity { user: "bob".to_owned(), grants, is_shared: false, token: None };
        let call = Arc::new(Call::new(name, rule, caller, String::new()));
        let check = async { check_job(&test.state, JobId(1), "research") };
        within(call, check).await.err().map_or("", |error| error.code())
    }

    #[tokio::test]
    async fn job_of_another_namespace_does_not_exist() {
        assert_eq!(checked("Api/GetJob", Role::Viewer, "vision").await, "");
        assert_eq!(checked("Api/GetJob", Role::Admin, "speech").await, "JOB_NOT_FOUND");
        assert_eq!(checked("Api/Cancel", Role::Submitter, "vision").await, "");
        assert_eq!(checked("Api/Cancel", Role::Viewer, "vision").await, "FORBIDDEN");
        assert_eq!(checked("Api/Cancel", Role::Admin, "speech").await, "JOB_NOT_FOUND");
    }
}
