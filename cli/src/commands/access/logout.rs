//! `muster logout`: revokes the token of `muster login`, and removes it from the context.

use crate::commands::access::login::is_of_login;
use muster_client::context::{Contexts, env};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::{Client, output, request_id};
use muster_proto::api::RevokeTokenRequest;
use muster_security::access::user_token::parse;

/// Ends the login of a context: all members reject its token. The context keeps the addresses.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster logout")]
pub struct Args {}

impl Args {
    /// # Errors
    /// The context has no login, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let contexts = Contexts::load()?;
        let name =
            global.context.clone().or_else(|| env("MUSTER_CONTEXT")).or_else(|| contexts.current.clone());
        let name = name.ok_or_else(|| Failure::new("NO_CONTEXT", "no context is selected"))?;
        let context = contexts.named(&name)?.clone();
        let Some(token) = parse(&context.token).filter(|_| is_of_login(&context.token)) else {
            return Err(Failure::new("NO_LOGIN", format!("context `{name}` has no login"))
                .hint("to revoke another token: muster token revoke ID"));
        };
        let revoke = RevokeTokenRequest { request_id: request_id(None), id: token.id.to_owned() };
        let user = token.user.to_owned();
        let revoked =
            Client::of(context).change(async |api| api.access.revoke_token(revoke.clone()).await).await;
        // A token that has expired or was revoked needs no more.
        if let Err(failure) = revoked
            && failure.code != "UNAUTHENTICATED"
        {
            return Err(failure);
        }
        Contexts::update(|contexts| {
            if let Some(context) = contexts.contexts.get_mut(&name) {
                context.token.clear();
            }
        })?;
        output::talk(&format!("{user} is logged out of context `{name}`"));
        Ok(DONE)
    }
}
