//! Ends streams that are open for long, such as followed output, when their call is no longer allowed:
//! its token was revoked or has expired, its user has lost the role, or its job has moved to another namespace.

use super::Guard;
use futures::{Stream, StreamExt, stream};
use muster_model::access::grants::{FIRST_USER, Grant};
use muster_model::time::Wall;
use muster_node::error::ApiError;
use muster_security::TokenError;
use muster_security::access::Forbidden;
use muster_security::access::call::{Call, Identity};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval between two checks of an open stream. A revoked token ends its streams within 5 s.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The error that the caller would get for the same call now. `None` if the call is still allowed.
/// `has_previous`: whether a replaced secret of the cluster is still valid.
fn denial(call: &Call, state: &State, has_previous: bool, now: Wall) -> Option<ApiError> {
    if call.is_of_previous.load(Ordering::Relaxed) && !has_previous {
        return Some(ApiError::Token(TokenError::Wrong));
    }
    let (access, Identity { user, is_shared, token, .. }) = (state.access(), &call.caller);
    let grants: Vec<Grant> = match token.as_deref() {
        Some(id) if !access.tokens().contains_key(id) => return Some(ApiError::Token(TokenError::Revoked)),
        Some(id) if access.has_expired(id, now) => return Some(ApiError::Token(TokenError::UserExpired)),
        Some(id) => access.grants_of_token(id, now).into_iter().collect(),
        None => access.grants_of(FIRST_USER).into_iter().collect(),
    };
    if call.rule.allows(&grants, None) {
        return hidden_job(call, &grants, state);
    }
    let caller = Identity { user: user.clone(), grants, is_shared: *is_shared, token: token.clone() };
    Some(ApiError::Forbidden(Forbidden::of(&caller, call.rule.needed())))
}

/// The error for a call whose job is now in a namespace that these grants do not cover.
fn hidden_job(call: &Call, grants: &[Grant], state: &State) -> Option<ApiError> {
    let (id, first_namespace) = call.job.get()?;
    // An unfinished job moves with its queue. The state has no namespace for a forgotten job.
    let namespace = state.namespace_of_id(*id).unwrap_or(first_namespace);
    let is_allowed = call.rule.allows(grants, Some(namespace));
    (!is_allowed).then_some(ApiError::NoJob(id.0))
}

impl Guard {
    /// Waits until a call is no longer allowed. `None` is the member itself, which always is.
    pub fn until_denied(&self, call: Option<Arc<Call>>) -> impl Future<Output = ApiError> + Send + use<> {
        let guard = self.clone();
        async move {
            let Some(call) = call else { return std::future::pending().await };
            loop {
                let (has_previous, now) = (guard.0.gate.has_other(), Wall(wall_ms()));
                if let Some(error) = guard.0.forward.read(|state| denial(&call, state, has_previous, now)) {
                    return error;
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
        }
    }

    /// The items of a stream that a call has opened, and an error once the call is no longer allowed.
    pub fn limited<T, E>(
        &self,
        call: Option<Arc<Call>>,
        items: impl Stream<Item = Result<T, E>> + Send + 'static,
    ) -> Items<T, E>
    where
        T: Send + 'static,
        E: From<ApiError> + Send + 'static,
    {
        until(Box::pin(self.until_denied(call)), items)
    }
}

/// The items of a stream.
type Items<T, E> = Pin<Box<dyn Stream<Item = Result<T, E>> + Send>>;

/// The items that come before `end`, and then its error.
fn until<T, E>(
    end: Pin<Box<dyn Future<Output = ApiError> + Send>>,
    items: impl Stream<Item = Result<T, E>> + Send + 'static,
) -> Items<T, E>
where
    T: Send + 'static,
    E: From<ApiError> + Send + 'static,
{
    Box::pin(stream::unfold(Some((Box::pin(items), end)), |state| async move {
        let (mut items, mut end) = state?;
        tokio::select! {
            item = items.next() => item.map(|item| (item, Some((items, end)))),
            error = &mut end => Some((Err(error.into()), None)),
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::visible::check_job;
    use muster_model::access::grants::{AccessChange, Role};
    use muster_model::command::{Command, Request};
    use muster_model::ids::JobId;
    use muster_model::time::Stamp;
    use muster_security::access::call::within;
    use muster_security::access::rule_of;
    use muster_state::Entry;
    use tonic::{Code, Status};

    #[tokio::test(start_paused = true)]
    async fn open_stream_ends_with_an_error_when_its_call_is_denied() {
        let end = || async {
            tokio::time::sleep(CHECK_EVERY).await;
            ApiError::Forbidden(Forbidden { user: "bob".to_owned(), ..Forbidden::default() })
        };
        let first = || stream::iter([Ok::<_, ApiError>(1)]);
        let ended: Vec<_> = until(Box::pin(end()), first().chain(stream::pending())).collect().await;
        assert!(matches!(ended[..], [Ok(1), Err(ApiError::Forbidden(_))]), "{ended:?}");
        let whole: Vec<_> = until(Box::pin(end()), first()).collect().await;
        assert!(matches!(whole[..], [Ok(1)]), "{whole:?}");
    }

    fn apply(state: &mut State, index: u64, change: AccessChange) {
        let request = Request { id: format!("r{index}"), user: FIRST_USER.to_owned() };
        let command = Command::ChangeAccess { request, change: Box::new(change) };
        state.apply(Entry { index, stamp: Stamp::default(), command: &command });
    }

    #[tokio::test]
    async fn open_stream_ends_when_its_job_moves_to_another_namespace() {
        let (id, user) = (|| "t1".to_owned(), || "bob".to_owned());
        let grant = || Grant { role: Role::Viewer, namespace: Some("vision".to_owned()) };
        let move_to = |namespace: &str| AccessChange::SetNamespace {
            queue: "research".to_owned(),
            namespace: namespace.to_owned(),
        };
        let mut test = muster_state::test_state::TestState::new();
        test.submit(&muster_state::test_state::TestJob::new().queue("research").task(&[]));
        let mut state = test.state;
        apply(&mut state, 11, move_to("vision"));
        let token =
            AccessChange::AddToken { id: id(), user: user(), grant: grant(), hash: [1; 32], ttl_ms: None };
        apply(&mut state, 12, token);
        let (name, rule) = rule_of("Api/Logs").expect("a call");
        let caller = Identity { user: user(), grants: vec![grant()], is_shared: false, token: Some(id()) };
        let call = Arc::new(Call::new(name, rule, caller, String::new()));
        within(call.clone(), async { check_job(&state, JobId(1), "research") }).await.expect("allowed");
        assert!(denial(&call, &state, false, Wall(1)).is_none());
        apply(&mut state, 13, move_to("speech"));
        assert!(matches!(denial(&call, &state, false, Wall(1)), Some(ApiError::NoJob(1))));
    }

    #[test]
    fn open_stream_names_why_its_token_has_ended() {
        let (id, user, grant) = (|| "t1".to_owned(), || "bob".to_owned(), || Grant::everywhere(Role::Viewer));
        let (name, rule) = rule_of("Api/ListEvents").expect("a call");
        let caller = Identity { user: user(), grants: vec![grant()], is_shared: false, token: Some(id()) };
        let call = Call::new(name, rule, caller, String::new());
        let ended = |state: &State, now: i64| {
            let status = Status::from(denial(&call, state, false, Wall(now))?);
            assert!(status.metadata().contains_key("muster-hint"), "{status:?}");
            Some((status.code(), status.message().to_owned()))
        };
        let rejected = |error: TokenError| Some((Code::Unauthenticated, error.to_string()));
        let mut state = State::new();
        let ttl_ms = Some(3_600_000);
        apply(
            &mut state,
            1,
            AccessChange::AddToken { id: id(), user: user(), grant: grant(), hash: [1; 32], ttl_ms },
        );
        assert_eq!(ended(&state, 1), None);
        assert_eq!(ended(&state, 7_200_000), rejected(TokenError::UserExpired));
        apply(&mut state, 2, AccessChange::RevokeRole { user: user(), grant: grant() });
        assert_eq!(ended(&state, 1).map(|(code, _)| code), Some(Code::PermissionDenied));
        apply(&mut state, 3, AccessChange::RevokeToken { id: id() });
        assert_eq!(ended(&state, 1), rejected(TokenError::Revoked));
    }
}
