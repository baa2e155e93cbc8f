//! What `muster cluster restore` reports about tokens, keys and roles.

use muster_model::values::rfc3339::rfc3339;
use muster_node::backup::{Credentials, Revocations, TokenPolicy};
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
    document["revocations_known_until"] = done.known_until.as_ref().ok().map(|at| rfc3339(at.0)).into();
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
