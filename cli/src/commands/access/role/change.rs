//! `muster role grant` and `muster role revoke`.

use super::{ROLES, named, namespace};
use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_documents::{GrantDoc, UserDoc, UsersDoc};
use muster_model::access::grants::{Grant, Role};
use muster_proto::api::{ListRequest, RoleRequest};
use serde_json::json;

/// A user and a role.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the user, who need not exist yet.
    #[arg(value_name = "USER")]
    user: String,
    /// What the user may do; `muster role list` describes the roles.
    #[arg(value_name = "ROLE", value_parser = ROLES)]
    role: String,
    /// Namespace to which the role applies [default: the whole cluster].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The caller may not change this role, the user is the last admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global, grants: bool) -> Done {
        let request = RoleRequest {
            request_id: request_id(self.request_id.as_deref()),
            user: self.user.clone(),
            role: self.role.clone(),
            namespace: self.namespace.clone(),
        };
        let mut client = Client::new(global)?;
        let change = async |api: &mut muster_client::Api| {
            if grants {
                api.access.grant_role(request.clone()).await
            } else {
                api.access.revoke_role(request.clone()).await
            }
        };
        let is_changed = client.change(change).await?.indices > 0;
        if self.output.is_json() {
            let document = json!({
                "user": self.user,
                "role": self.role,
                "namespace": self.namespace,
                "changed": is_changed,
            });
            output::data(&document.to_string())?;
        }
        let asked = GrantDoc { role: self.role, namespace: self.namespace };
        // The change is made, so a failure of this call only leaves out what follows from it.
        let users =
            client.document::<UsersDoc>(async |api| api.access.list_users(ListRequest {}).await).await;
        let Ok((_, UsersDoc { users })) = users else {
            output::talk(&outcome(&self.user, &asked, grants, is_changed));
            return Ok(DONE);
        };
        let user = users.iter().find(|user| user.name == self.user).cloned();
        let user = user.unwrap_or_else(|| UserDoc { name: self.user, ..UserDoc::default() });
        output::talk(&if grants {
            granted(&user, &asked, is_changed)
        } else {
            revoked(&user, &asked, is_changed)
        });
        if let Some(namespace) = asked.namespace.filter(|_| grants && is_changed) {
            namespace::warn_if_unused(&mut client, &namespace, &user.name, &users).await;
        }
        Ok(DONE)
    }
}

/// The role with its namespace, as in `submitter in vision`.
fn text(grant: &GrantDoc) -> String {
    named(&grant.role, grant.namespace.as_deref())
}

/// The options of a command for this role.
fn options(grant: &GrantDoc) -> String {
    let namespace = grant.namespace.as_ref().map(|name| format!(" --namespace {name}"));
    format!("{}{}", grant.role, namespace.unwrap_or_default())
}

/// Whether a role of the user allows all that the other one does.
fn includes(known: &GrantDoc, asked: &GrantDoc) -> bool {
    let (Some(role), Some(other)) = (Role::named(&known.role), Role::named(&asked.role)) else {
        return false;
    };
    Grant { role, namespace: known.namespace.clone() }.covers(other, asked.namespace.as_deref())
}

/// The result without the other roles of the user. Admins who revoke their own role cannot list them any more.
fn outcome(name: &str, asked: &GrantDoc, grants: bool, is_changed: bool) -> String {
    let has = match (grants, is_changed) {
        (true, _) => "has",
        (false, true) => "no longer has",
        (false, false) => "did not have",
    };
    format!("{name} {has} the role {}", text(asked))
}

/// The result of a grant. `user`: the roles after it.
fn granted(user: &UserDoc, asked: &GrantDoc, is_changed: bool) -> String {
    let (name, role) = (&user.name, text(asked));
    if is_changed {
        let done = format!("{name} has the role {role}");
        if user.tokens == 0 {
            return done;
        }
        return format!(
            "{done}, also in logins and in tokens that were created with it; other tokens keep their roles, so \
             without such a token, create one: muster token create --user {name} --role {}",
            options(asked)
        );
    }
    let wider = user.roles.iter().find(|known| *known != asked && includes(known, asked));
    match wider.filter(|_| !user.roles.contains(asked)) {
        Some(wider) => format!(
            "{name} has the role {}, which includes {role}, so nothing was changed; for {role} alone: muster role \
             revoke {name} {}, and then muster role grant {name} {}",
            text(wider),
            options(wider),
            options(asked)
        ),
        None => format!("{name} had the role {role} already"),
    }
}

/// The result of a revocation. `user`: the roles after it.
fn revoked(user: &UserDoc, asked: &GrantDoc, is_changed: bool) -> String {
    let (name, role) = (&user.name, text(asked));
    let left: Vec<String> = user.roles.iter().map(text).collect();
    // An admin of a namespace does not see the roles outside of it.
    let place = asked.namespace.as_ref().map_or_else(String::new, |namespace| format!(" in {namespace}"));
    let left = match left.as_slice() {
        [] => format!("no role{place}"),
        [only] => format!("the role {only}"),
        several => format!("the roles {}", several.join(", ")),
    };
    if is_changed {
        format!("{name} no longer has the role {role}, and now has {left}")
    } else {
        format!("{name} did not have the role {role}, but has {left}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: &str) -> GrantDoc {
        GrantDoc { role: role.to_owned(), namespace: None }
    }

    fn tia(roles: &[&str], tokens: u64) -> UserDoc {
        let roles = roles.iter().map(|role| grant(role)).collect();
        UserDoc { name: "tia".to_owned(), roles, tokens, since: None }
    }

    #[test]
    fn role_grant_states_what_tokens_and_wider_roles_mean_for_it() {
        let submitter = grant("submitter");
        assert_eq!(granted(&tia(&["submitter"], 0), &submitter, true), "tia has the role submitter");
        let kept = granted(&tia(&["submitter", "viewer"], 1), &submitter, true);
        assert!(kept.ends_with("muster token create --user tia --role submitter"), "{kept}");
        let same = granted(&tia(&["submitter"], 1), &submitter, false);
        assert_eq!(same, "tia had the role submitter already");
        let wider = granted(&tia(&["submitter"], 1), &grant("viewer"), false);
        assert!(
            wider.contains("muster role revoke tia submitter, and then muster role grant tia viewer"),
            "{wider}"
        );
        let vision = GrantDoc { namespace: Some("vision".to_owned()), ..grant("viewer") };
        let wider = granted(&tia(&["viewer"], 1), &vision, false);
        assert!(wider.ends_with("muster role grant tia viewer --namespace vision"), "{wider}");
    }

    #[test]
    fn role_revocation_states_the_change_without_the_list_of_users() {
        let admin = grant("admin");
        assert_eq!(outcome("ann", &admin, false, true), "ann no longer has the role admin");
        assert_eq!(outcome("ann", &admin, false, false), "ann did not have the role admin");
        assert_eq!(outcome("ann", &admin, true, true), "ann has the role admin");
    }

    #[test]
    fn role_revocation_states_which_roles_are_left() {
        let submitter = grant("submitter");
        let none = revoked(&tia(&[], 1), &submitter, true);
        assert_eq!(none, "tia no longer has the role submitter, and now has no role");
        let viewer = revoked(&tia(&["viewer"], 1), &submitter, false);
        assert_eq!(viewer, "tia did not have the role submitter, but has the role viewer");
    }
}
