//! Tests of users, roles, tokens and namespaces.

use crate::test_state::{TestJob, TestState};
use crate::{Entry, State};
use muster_model::access::grants::{AccessChange, FIRST_USER, Grant, Login, Role};
use muster_model::command::Command;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Wall};

const ADMIN: Role = Role::Admin;

fn grant(role: Role, namespace: &str) -> Grant {
    Grant { role, namespace: (!namespace.is_empty()).then(|| namespace.to_owned()) }
}

fn token(id: &str, user: &str, grant: Grant, ttl_ms: Option<u64>) -> AccessChange {
    AccessChange::AddToken { id: id.to_owned(), user: user.to_owned(), grant, hash: [7; 32], ttl_ms }
}

fn change(test: &mut TestState, change: AccessChange) -> Reply {
    let request = test.request();
    test.apply(Command::ChangeAccess { request, change: Box::new(change) }).reply
}

fn changed(indices: u64) -> Reply {
    Reply::Changed { indices }
}

/// What the token allows now, as text.
fn allows(state: &State, id: &str, now: i64) -> Option<String> {
    let grants = state.access().grants_of_token(id, Wall(now));
    let grants: Vec<String> = grants.iter().map(ToString::to_string).collect();
    (!grants.is_empty()).then(|| grants.join(", "))
}

/// A login with these roles of the provider, or a session of a token.
fn login(id: &str, user: &str, grants: &[Grant], parent: Option<&str>) -> AccessChange {
    let login = Login {
        provider: if parent.is_some() { String::new() } else { "company".to_owned() },
        grants: grants.iter().cloned().collect(),
        parent: parent.map(str::to_owned),
    };
    AccessChange::AddLogin { id: id.to_owned(), user: user.to_owned(), hash: [8; 32], ttl_ms: 100, login }
}

#[test]
fn token_allows_its_role_as_long_as_its_user_has_it() {
    let mut test = TestState::new();
    let submitter = grant(Role::Submitter, "vision");
    assert_eq!(change(&mut test, token("t1", "bob", submitter.clone(), Some(100))), changed(1));
    assert_eq!(allows(&test.state, "t1", 99).as_deref(), Some("submitter in vision"));
    assert_eq!(allows(&test.state, "t1", 100), None, "it has expired");

    let revoke = AccessChange::RevokeRole { user: "bob".to_owned(), grant: submitter.clone() };
    assert_eq!(change(&mut test, revoke.clone()), changed(1));
    assert_eq!(allows(&test.state, "t1", 0), None);
    assert_eq!(change(&mut test, revoke), changed(0));
    // A stronger role includes that of the token.
    let operator = AccessChange::GrantRole { user: "bob".to_owned(), grant: grant(Role::Operator, "") };
    assert_eq!([change(&mut test, operator.clone()), change(&mut test, operator)], [changed(1), changed(0)]);
    assert_eq!(allows(&test.state, "t1", 0).as_deref(), Some("submitter in vision"));

    let remove = AccessChange::RemoveUser { user: "bob".to_owned() };
    assert_eq!(change(&mut test, remove.clone()), changed(2));
    assert_eq!(change(&mut test, remove), Reply::Rejected(Rejection::NoUser("bob".to_owned())));
    let revoke = AccessChange::RevokeToken { id: "t1".to_owned() };
    assert_eq!(change(&mut test, revoke), Reply::Rejected(Rejection::NoUserToken("t1".to_owned())));
}

#[test]
fn login_allows_the_roles_of_the_provider_and_gives_none_to_the_user() {
    let mut test = TestState::new();
    let (vision, speech) = (grant(Role::Submitter, "vision"), grant(Role::Viewer, "speech"));
    assert_eq!(change(&mut test, login("l1", "ann", &[vision, speech], None)), changed(1));
    assert_eq!(allows(&test.state, "l1", 99).as_deref(), Some("viewer in speech, submitter in vision"));
    assert_eq!(allows(&test.state, "l1", 100), None, "it has expired");
    assert!(test.state.access().grants_of("ann").is_empty());

    // An admin can give the user a role, which every login then has.
    let operator = AccessChange::GrantRole { user: "ann".to_owned(), grant: grant(Role::Operator, "") };
    change(&mut test, operator);
    let all = "viewer in speech, submitter in vision, operator";
    assert_eq!(allows(&test.state, "l1", 0).as_deref(), Some(all));
    let remove = AccessChange::RemoveUser { user: "ann".to_owned() };
    assert_eq!(change(&mut test, remove), changed(2));
    assert_eq!(allows(&test.state, "l1", 0), None);
    test.state.check().expect("consistent");
}

#[test]
fn session_allows_what_its_token_allows_and_ends_with_it() {
    let mut test = TestState::new();
    change(&mut test, token("t1", "bob", grant(Role::Viewer, ""), None));
    let admin = AccessChange::GrantRole { user: "bob".to_owned(), grant: grant(ADMIN, "") };
    change(&mut test, admin);
    change(&mut test, login("s1", "bob", &[], Some("t1")));
    change(&mut test, login("s2", "bob", &[], Some("s1")));
    let all = |test: &TestState| ["t1", "s1", "s2"].map(|id| allows(&test.state, id, 0).unwrap_or_default());
    assert_eq!(all(&test), ["viewer"; 3], "a session has no more roles than its token");
    let revoke = |id: &str| AccessChange::RevokeToken { id: id.to_owned() };
    assert_eq!(change(&mut test, revoke("s1")), changed(1));
    assert_eq!(all(&test), ["viewer", "", "viewer"], "both have the same parent");
    assert_eq!(change(&mut test, revoke("t1")), changed(1));
    assert_eq!(all(&test), [""; 3]);
    assert!(test.state.access().tokens().is_empty() && test.state.access().login("s2").is_none());
    test.state.check().expect("consistent");
}

#[test]
fn expired_and_surplus_logins_make_room() {
    let mut test = TestState::new();
    for number in 0..1_001 {
        let login = login(&format!("l{number:04}"), "ci", &[grant(Role::Viewer, "")], None);
        let request = test.request();
        test.apply_unchecked(&Command::ChangeAccess { request, change: Box::new(login) });
    }
    let tokens = test.state.access().tokens();
    assert_eq!(
        (tokens.len(), tokens.contains_key("l0000"), tokens.contains_key("l1000")),
        (1_000, false, true)
    );
    let change = Box::new(login("l2000", "bob", &[grant(Role::Viewer, "")], None));
    let command = Command::ChangeAccess { request: test.request(), change };
    let stamp = Stamp { wall: Wall(100), ..Stamp::default() };
    test.state.apply(Entry { index: test.index + 1, stamp, command: &command });
    assert_eq!(test.state.access().tokens().len(), 1, "all others have expired");
}

#[test]
fn last_admin_cannot_be_removed() {
    let mut test = TestState::new();
    let remove = |user: &str| AccessChange::RemoveUser { user: user.to_owned() };
    let refused = |user: &str| Reply::Rejected(Rejection::LastAdmin { user: user.to_owned() });
    assert_eq!(change(&mut test, remove(FIRST_USER)), refused(FIRST_USER));
    // An admin whose token expires, or of one namespace, is not enough.
    change(&mut test, token("t1", "ann", grant(ADMIN, ""), Some(100)));
    change(&mut test, token("t2", "ann", grant(ADMIN, "vision"), None));
    assert_eq!(change(&mut test, remove(FIRST_USER)), refused(FIRST_USER));
    assert_eq!(test.state.access().grants_of(FIRST_USER).len(), 1, "nothing has changed");

    change(&mut test, token("t3", "ann", grant(ADMIN, ""), None));
    assert_eq!(change(&mut test, remove(FIRST_USER)), changed(1));
    assert!(test.state.access().grants_of(FIRST_USER).is_empty());
    let revoke = AccessChange::RevokeToken { id: "t3".to_owned() };
    assert_eq!(change(&mut test, revoke.clone()), refused("ann"));
    let role = AccessChange::RevokeRole { user: "ann".to_owned(), grant: grant(ADMIN, "") };
    assert_eq!(change(&mut test, role), refused("ann"));
    assert_eq!(change(&mut test, remove("ann")), refused("ann"));

    // The first user can become an admin again.
    let again = AccessChange::GrantRole { user: FIRST_USER.to_owned(), grant: grant(ADMIN, "") };
    assert_eq!([change(&mut test, again), change(&mut test, revoke)], [changed(1), changed(1)]);
}

#[test]
fn expired_tokens_are_forgotten_after_a_month() {
    let mut state = State::new();
    let mut add = |id: &str, day: i64| {
        let change = Box::new(token(id, "bob", grant(Role::Viewer, ""), Some(1_000)));
        let request = muster_model::command::Request { id: id.to_owned(), user: "ann".to_owned() };
        let stamp = Stamp { wall: Wall(day * 24 * 3_600_000), ..Stamp::default() };
        let command = Command::ChangeAccess { request, change };
        state.apply(Entry { index: day.unsigned_abs(), stamp, command: &command });
        state.access().tokens().keys().cloned().collect::<Vec<_>>()
    };
    add("t1", 1);
    assert_eq!(add("t2", 30), ["t1", "t2"]);
    assert_eq!(add("t3", 32), ["t2", "t3"]);
}

#[test]
fn unfinished_job_moves_to_another_namespace_with_its_queue() {
    let mut test = TestState::new();
    let job = test.submit(&TestJob::new().task(&[]).queue("research"));
    let namespace = |test: &TestState| {
        let job = test.state.jobs().find(|found| found.id.0 == job).expect("submitted");
        test.state.namespace_of_job(job).to_owned()
    };
    assert_eq!(namespace(&test), "default");
    let set = |namespace: &str| AccessChange::SetNamespace {
        queue: "research".to_owned(),
        namespace: namespace.to_owned(),
    };
    assert_eq!(
        [change(&mut test, set("vision")), change(&mut test, set("vision"))],
        [changed(1), changed(0)]
    );
    assert_eq!(namespace(&test), "vision");
    assert_eq!(change(&mut test, set("default")), changed(1));
    assert!(test.state.access().namespaces().is_empty());
}
