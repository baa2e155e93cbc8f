//! `muster token list`: the tokens of users and the join tokens, without their secret parts.

use super::join;
use crate::commands::access::role::named;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{OutputArgs, time};
use muster_client::view;
use muster_documents::{TokenDoc, TokensDoc};
use muster_proto::api::ListRequest;

/// Lists the tokens of users and logins, and the tokens with which machines join.
///
/// Admins see all tokens of their namespaces, other users their own. LAST USED is `-` if no member
/// remembers a use. Join tokens are shown to admins of the whole cluster, and stay in the list for a week
/// after they have expired. Those that `--bootstrap`, `muster cluster add` and `muster worker token` write
/// are valid for an hour.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster token list")]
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
            async |api| api.access.list_tokens(ListRequest {}).await,
            |doc: &TokensDoc| text(doc, time::now_ms()),
        )
        .await
    }
}

/// A table for each kind of token.
fn text(doc: &TokensDoc, now_ms: i64) -> String {
    let users = table(&doc.tokens, now_ms);
    match (doc.tokens.is_empty(), doc.join_tokens.is_empty()) {
        (_, true) => users,
        (true, false) => join::table(&doc.join_tokens, now_ms),
        (false, false) => format!("{users}\n{}", join::table(&doc.join_tokens, now_ms)),
    }
}

fn table(tokens: &[TokenDoc], now_ms: i64) -> String {
    let mut table = Table::new(&["ID", "USER", "ROLE", "*STATE", ">AGE", ">EXPIRES IN", ">LAST USED"]);
    for token in tokens {
        let left = token.expires.as_deref().filter(|_| token.state != "expired");
        table.row([
            token.id.clone(),
            token.user.clone(),
            roles(token),
            token.state.replace('_', " "),
            time::ago_cell(&token.created, now_ms),
            left.map_or_else(String::new, |expires| time::until_cell(expires, now_ms)),
            token.last_used.as_deref().map_or_else(String::new, |used| time::ago_cell(used, now_ms)),
        ]);
    }
    table.render()
}

/// What the token allows. Members of an earlier build send only one role.
fn roles(token: &TokenDoc) -> String {
    if token.roles.is_empty() {
        return named(&token.role, token.namespace.as_deref());
    }
    let roles = token.roles.iter().map(|role| named(&role.role, role.namespace.as_deref()));
    roles.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::JoinTokenDoc;

    #[test]
    fn token_table_shows_role_expiry_and_last_use() {
        let token = TokenDoc {
            id: "4f9a2c1e07".into(),
            user: "bob".into(),
            role: "submitter".into(),
            namespace: Some("vision".into()),
            roles: Vec::new(),
            login: None,
            state: "valid".into(),
            created: "1970-01-01T00:00:00Z".into(),
            created_by: "ann".into(),
            expires: Some("1970-01-03T00:00:00Z".into()),
            last_used: Some("1970-01-01T23:00:00Z".into()),
        };
        let expected = "\
            ID          USER  ROLE                 STATE  AGE  EXPIRES IN  LAST USED\n\
            4f9a2c1e07  bob   submitter in vision  valid   1d          1d         1h\n";
        let mut doc = TokensDoc { tokens: vec![token], join_tokens: Vec::new() };
        assert_eq!(text(&doc, 86_400_000), expected);
        doc.join_tokens.push(JoinTokenDoc { id: "j7f3a".into(), ..JoinTokenDoc::default() });
        let both = text(&doc, 86_400_000);
        assert!(both.starts_with(&format!("{expected}\n")) && both.contains("\nj7f3a "), "{both}");
        doc.tokens.clear();
        assert!(text(&doc, 86_400_000).contains("\nj7f3a "));
    }
}
