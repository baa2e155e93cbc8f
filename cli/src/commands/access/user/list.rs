//! `muster user list`: the users with their roles.

use crate::commands::access::role::named;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::OutputArgs;
use muster_client::output::table::Table;
use muster_client::view;
use muster_documents::{UserDoc, UsersDoc};
use muster_proto::api::ListRequest;

/// Lists the users with their roles and the number of valid tokens.
///
/// The token of the first user, `admin`, is not counted: every member can derive it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster user list")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        view::print(
            global,
            self.output,
            async |api| api.access.list_users(ListRequest {}).await,
            |doc: &UsersDoc| table(&doc.users),
        )
        .await
    }
}

fn table(users: &[UserDoc]) -> String {
    let mut table = Table::new(&["USER", "ROLES", ">TOKENS"]);
    for user in users {
        let roles = user.roles.iter().map(|grant| named(&grant.role, grant.namespace.as_deref()));
        let roles: Vec<String> = roles.collect();
        table.row([user.name.clone(), roles.join(", "), user.tokens.to_string()]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::GrantDoc;

    #[test]
    fn user_table_lists_the_roles_with_their_namespaces() {
        let grant = |role: &str, namespace: Option<&str>| GrantDoc {
            role: role.into(),
            namespace: namespace.map(Into::into),
        };
        let roles = vec![grant("viewer", None), grant("submitter", Some("vision"))];
        let bob = UserDoc { name: "bob".into(), roles, tokens: 2, since: None };
        let expected = "\
            USER  ROLES                        TOKENS\n\
            bob   viewer, submitter in vision       2\n";
        assert_eq!(table(&[bob]), expected);
    }
}
