//! What `muster cluster restore` reports about tokens, keys, roles and the access to objects.

use muster_model::access::owner::{Object, ObjectKind};
use muster_model::values::rfc3339::rfc3339;
use muster_node::backup::{Credentials, Revocations, TokenPolicy, Withdrawn};
use serde_json::{Value, json};

/// Adds the fields to the JSON of a restore. `all`: the credentials of the backup.
pub fn describe(document: &mut Value, all: &Credentials, done: &Revocations) {
    let tokens = |of: &Credentials| -> Value {
        of.tokens.iter().map(|(id, user)| json!({ "id": id, "user": user })).collect()
    };
    let roles = done.roles.iter();
    let roles: Value = roles
        .map(|(user, grant)| json!({ "user": user, "role": grant.role.as_str(), "namespace": grant.namespace }))
        .collect();
    document["tokens"] = tokens(all);
    document["keys"] = json!(all.keys);
    document["tokens_revoked"] = done.are_all.into();
    document["revoked"] = json!({
        "tokens": tokens(&done.revoked), "keys": done.revoked.keys, "roles": roles, "accounts_of": done.unlinked,
    });
    document["access"] = describe_access(&done.objects);
    document["revocations_known_until"] = done.known_until.as_ref().ok().map(|at| rfc3339(at.0)).into();
}

fn describe_access(done: &Withdrawn) -> Value {
    let row = |object: &Object| json!({ "object": object.to_string(), "namespace": object.namespace });
    let rows = |objects: &[Object]| -> Value { objects.iter().map(row).collect() };
    let with = |object: &Object, field: &str, value: Value| {
        let mut described = row(object);
        described[field] = value;
        described
    };
    let limited: Value =
        done.limited.iter().map(|(object, users)| with(object, "users", json!(users))).collect();
    let later_owners: Value =
        done.later_owners.iter().map(|(object, owner)| with(object, "owner", json!(owner))).collect();
    json!({
        "limited": limited, "deleted": rows(&done.deleted), "closed": rows(&done.closed),
        "later_owners": later_owners, "unverified": rows(&done.unverified),
    })
}

fn named(object: &Object) -> String {
    format!("{object} in namespace {}", object.namespace)
}

/// The access that stays withdrawn, and the objects that the operator has to check.
fn access_lines(done: &Withdrawn) -> Vec<String> {
    let limited = done.limited.iter().map(|(object, users)| {
        let users: Vec<&str> = std::iter::once("its owner").chain(users.iter().map(String::as_str)).collect();
        format!("{} is limited to {}", named(object), users.join(", "))
    });
    let deleted = done
        .deleted
        .iter()
        .map(|secret| format!("{} was deleted, and is limited to its owner", named(secret)));
    let closed = done.closed.iter().map(|object| match object.kind {
        ObjectKind::Route => format!("{} needs a key", named(object)),
        _ => format!(
            "{} is stopped, because it would answer without a key; submit its file again",
            named(object)
        ),
    });
    let owners = done
        .later_owners
        .iter()
        .map(|(object, owner)| format!("{} later belonged to {owner}", named(object)));
    let lists: [(&str, Vec<String>); 3] = [
        ("access that was withdrawn after the backup", limited.chain(deleted).chain(closed).collect()),
        (
            "warning: these objects have their earlier owner again; `muster owner set --to` hands them over",
            owners.collect(),
        ),
        (
            "warning: these are shared or need no key, which may have been withdrawn after the backup; check them",
            done.unverified.iter().map(named).collect(),
        ),
    ];
    let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
    lists.map(|(title, items)| format!("{title}:\n  {}", items.join("\n  "))).collect()
}

/// What was revoked and why, and the next step.
pub fn lines(all: &Credentials, done: &Revocations, policy: TokenPolicy) -> Vec<String> {
    let tokens = done.revoked.tokens.iter().map(|(id, user)| format!("token {id} of {user}"));
    let keys = done.revoked.keys.iter().map(|key| format!("key {} in namespace {}", key.name, key.namespace));
    let roles = done.roles.iter().map(|(user, grant)| format!("role {grant} of {user}"));
    let accounts =
        done.unlinked.iter().map(|user| format!("a login of {user}, who may need `muster user link`"));
    let revoked: Vec<String> = tokens.chain(keys).chain(roles).chain(accounts).collect();
    let mut lines = Vec::new();
    if !revoked.is_empty() {
        lines.push(format!("revoked:\n  {}", revoked.join("\n  ")));
    }
    lines.extend(access_lines(&done.objects));
    if all.is_empty() {
        return lines;
    }
    lines.extend(match (policy, &done.known_until) {
        (TokenPolicy::RevokeAll, _) => None,
        (_, Ok(until)) => Some(format!(
            "the store has the revocations up to {}; if the old cluster worked after that, repeat the restore with \
             --revoke-tokens",
            rfc3339(until.0)
        )),
        (TokenPolicy::Keep, Err(gap)) => Some(format!(
            "warning: revocations since the backup may be undone, because {gap}\nhint: check `muster token list`, \
             `muster key list` and `muster user list`"
        )),
        (TokenPolicy::FailClosed, Err(gap)) => Some(format!(
            "warning: all tokens and keys are revoked; the revocations since the backup are unknown, because \
             {gap}\nhint: check the roles in `muster user list`; if nothing was revoked, you can repeat the restore \
             with --keep-tokens"
        )),
    });
    if done.are_all {
        lines.push(
            "hint: create new tokens and keys; stored jobs and subscriptions of the old tokens need `muster job put` \
             and `muster notify set` again"
                .to_owned(),
        );
    }
    lines
}
