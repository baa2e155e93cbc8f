//! The current call of a user. Use cases ask here whether its caller may see or change an object.
//!
//! Outside of a call, as in the tasks of the member itself and in streams that a call has opened, there
//! is no limit. Such a stream belongs to an object that was checked when it was opened; the guard ends it
//! when the caller loses the role, or when its job moves to a namespace in which the caller has none.

use super::user_token::LOGIN_LETTER;
use muster_calls::Rule;
use muster_model::access::grants::{Grant, Role};
use muster_model::ids::JobId;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Maximum number of warnings of a call. Proxies limit the size of headers.
const WARNINGS_MAX: usize = 8;

/// The user or program that makes a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    pub grants: Vec<Grant>,
    /// Whether several people share the token, so that a call may name its user. This applies to the
    /// token of the first user.
    pub is_shared: bool,
    /// The visible part of the token. `None` if members derive the token from the cluster secret.
    pub token: Option<String>,
}

impl Identity {
    /// A caller who logs in. Without roles, it may see and change nothing.
    #[must_use]
    pub fn unknown() -> Self {
        Self { user: String::new(), grants: Vec::new(), is_shared: false, token: None }
    }

    /// Whether the token keeps the role with which it was created. Tokens of logins, and that of the first user,
    /// have all roles of their user.
    #[must_use]
    pub fn keeps_roles(&self) -> bool {
        self.token.as_ref().is_some_and(|id| !id.starts_with(LOGIN_LETTER))
    }
}

/// A call that was admitted. The guard stores it in the request's extensions, in an `Arc`.
#[derive(Debug)]
pub struct Call {
    /// The name in the table of rules.
    pub name: &'static str,
    pub rule: &'static Rule,
    pub caller: Identity,
    /// IP address of the caller. Empty if unknown.
    pub from: String,
    /// The name that the caller gives, if people share the token.
    pub named: OnceLock<String>,
    /// What the call changes, if that is not in the log, or what it reads, for the audit log.
    pub object: OnceLock<String>,
    /// The job that the call is about, and its namespace when the call began.
    pub job: OnceLock<(JobId, String)>,
    /// Whether the call is in the audit log.
    pub is_recorded: AtomicBool,
    /// Whether its token follows from the previous secret of the cluster, and ends with it.
    pub is_of_previous: AtomicBool,
    /// What the caller should know beside the answer.
    pub warnings: Mutex<Vec<String>>,
}

impl Call {
    #[must_use]
    pub fn new(name: &'static str, rule: &'static Rule, caller: Identity, from: String) -> Self {
        Self {
            name,
            rule,
            caller,
            from,
            named: OnceLock::new(),
            object: OnceLock::new(),
            job: OnceLock::new(),
            is_recorded: AtomicBool::new(false),
            is_of_previous: AtomicBool::new(false),
            warnings: Mutex::default(),
        }
    }
}

tokio::task_local! {
    static CURRENT: Arc<Call>;
}

/// Runs the work of a call.
pub fn within<F: Future>(call: Arc<Call>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(call, work)
}

/// The current call. `None` outside of one.
#[must_use]
pub fn current() -> Option<Arc<Call>> {
    CURRENT.try_with(Arc::clone).ok()
}

fn ask(is_allowed: impl FnOnce(&Call) -> bool) -> bool {
    CURRENT.try_with(|call| is_allowed(call)).unwrap_or(true)
}

/// Whether the caller may make the current call for an object of this namespace.
#[must_use]
pub fn may(namespace: &str) -> bool {
    ask(|call| call.rule.allows(&call.caller.grants, Some(namespace)))
}

/// Whether the caller has this role in a namespace, or in the whole cluster.
#[must_use]
pub fn has(role: Role, namespace: Option<&str>) -> bool {
    ask(|call| call.caller.grants.iter().any(|grant| grant.covers(role, namespace)))
}

/// Whether the caller may see objects of this namespace.
#[must_use]
pub fn sees(namespace: &str) -> bool {
    has(Role::Viewer, Some(namespace))
}

/// Who makes the current call.
#[must_use]
pub fn caller() -> Identity {
    CURRENT.try_with(|call| call.caller.clone()).unwrap_or_else(|_| Identity::unknown())
}

/// Whether the caller may see everything.
#[must_use]
pub fn sees_all() -> bool {
    has(Role::Viewer, None)
}

/// The user of the current call. `named`: the name that the request contains. It only counts if several
/// people share the token.
#[must_use]
pub fn user(named: String, of_token: String) -> String {
    if named.is_empty() || !ask(|call| call.caller.is_shared) {
        return of_token;
    }
    let _ = CURRENT.try_with(|call| call.named.set(named.clone()));
    named
}

/// Notes the job that the current call is about, so that the guard can check its namespace again.
pub fn concerns(job: JobId, namespace: &str) {
    let _ = CURRENT.try_with(|call| call.job.set((job, namespace.to_owned())));
}

/// Adds a warning to the answer, unless it has it already.
pub fn warn(text: String) {
    let _ = CURRENT.try_with(|call| {
        let mut all = call.warnings.lock();
        if all.len() < WARNINGS_MAX && !all.contains(&text) {
            all.push(text);
        }
    });
}

/// Takes the warnings for a document that has a field for them. The others become headers.
#[must_use]
pub fn take_warnings() -> Vec<String> {
    CURRENT.try_with(|call| std::mem::take(&mut *call.warnings.lock())).unwrap_or_default()
}

/// Notes that the current call is in the audit log.
pub fn record() {
    let _ = CURRENT.try_with(|call| call.is_recorded.store(true, Ordering::Relaxed));
}

/// Names what the current call changes, for the audit log. Only needed if the change is not in the log.
pub fn changes(object: impl Into<String>) {
    let _ = CURRENT.try_with(|call| call.object.set(object.into()));
}

/// Names the output, the artifact or the secrets that the current call reads. Such calls can be recorded.
pub fn reads(object: impl Into<String>) {
    changes(object);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::rule_of;

    fn call(path: &str, grant: Grant, is_shared: bool) -> Arc<Call> {
        let (name, rule) = rule_of(path).expect("a call");
        let caller = Identity { user: "bob".to_owned(), grants: vec![grant], is_shared, token: None };
        Arc::new(Call::new(name, rule, caller, String::new()))
    }

    #[tokio::test]
    async fn call_is_limited_to_the_namespaces_of_its_caller() {
        let vision = Grant { role: Role::Submitter, namespace: Some("vision".to_owned()) };
        let look = async || ([may("vision"), may("speech")], [sees("vision"), sees("speech")], sees_all());
        let submit = call("Api/Submit", vision.clone(), false);
        assert_eq!(within(submit, look()).await, ([true, false], [true, false], false));
        let budget = call("Api/SetBudget", vision, false);
        assert_eq!(within(budget, look()).await, ([false, false], [true, false], false));
        let all = call("Api/Submit", Grant::everywhere(Role::Admin), false);
        assert_eq!(within(all, look()).await, ([true; 2], [true; 2], true));
        assert_eq!(look().await, ([true; 2], [true; 2], true), "the member itself");
    }

    #[tokio::test]
    async fn call_names_its_user_only_with_a_shared_token() {
        let viewer = || Grant::everywhere(Role::Viewer);
        let users = async || [user("ann".into(), "bob".into()), user(String::new(), "bob".into())];
        assert_eq!(within(call("Api/ListJobs", viewer(), false), users()).await, ["bob", "bob"]);
        assert_eq!(within(call("Api/ListJobs", viewer(), true), users()).await, ["ann", "bob"]);
    }
}
