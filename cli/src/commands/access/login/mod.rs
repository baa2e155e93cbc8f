//! `muster login`: gets a token with an identity provider of the cluster, and writes it into a context.

pub(crate) mod browser;
mod device;
mod stored;

use muster_client::context::{TlsArgs, env, for_login, token_variable};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_model::values::duration::Millis;
use muster_proto::api::{FinishLoginReply, FinishLoginRequest};
use serde_json::json;
use std::path::PathBuf;
pub use stored::is_of_login;

/// The variable with the identity token of a CI job.
const ID_TOKEN: &str = "MUSTER_ID_TOKEN";

/// Logs in with an identity provider, and writes a context with the new token.
///
/// With a graphical desktop, the provider opens in the browser. Elsewhere, the command prints a code for
/// the browser of any device. A CI job logs in with its identity token, in --id-token-file or in the
/// variable MUSTER_ID_TOKEN.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster login --address muster.example:7070 --tls-ca ca.pem\n  muster login --device\n  muster login --id-token-file id-token"
)]
pub struct Args {
    /// Identity provider [default: the first one of the cluster].
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Print a code for the browser of any device.
    #[arg(long, conflicts_with_all = ["browser", "id_token_file"])]
    device: bool,
    /// Use the browser of this machine, also without a graphical desktop.
    #[arg(long, conflicts_with = "id_token_file")]
    browser: bool,
    /// File with the identity token of a CI job.
    #[arg(long, value_name = "FILE")]
    id_token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The provider rejects the login, the user has no role, no coordinator is reachable, or the context
    /// cannot be written.
    pub async fn run(self, global: &Global) -> Done {
        let (name, context) = for_login(global, self.tls.files()?)?;
        let mut client = Client::of(context.clone());
        let provider = self.provider.clone().unwrap_or_default();
        let user = match self.id_token()? {
            Some(id_token) => {
                let request_id = request_id(None);
                let proof = FinishLoginRequest { request_id, provider, id_token, ..Default::default() };
                client.change(async |api| api.access.finish_login(proof.clone()).await).await?
            }
            None if self.browser || (!self.device && browser::is_here()) => {
                browser::log_in(&mut client, &provider).await?
            }
            None => device::log_in(&mut client, &provider).await?,
        };
        let name = stored::write(&name, context, &user.token)?;
        if self.output.is_json() {
            let document = json!({
                "user": user.user,
                "roles": user.roles,
                "id": user.id,
                "valid_seconds": user.valid_ms / 1_000,
                "context": name,
            });
            output::data(&document.to_string())?;
        }
        output::talk(&welcome(&user, &name));
        if env("MUSTER_TOKEN").is_some() {
            output::talk("warning: MUSTER_TOKEN is set and has precedence; unset it to use the new token");
        }
        Ok(DONE)
    }

    /// The identity token of a CI job, if there is one. The options for people have precedence over the
    /// variable.
    fn id_token(&self) -> Result<Option<String>, Failure> {
        let Some(file) = &self.id_token_file else {
            return if self.device || self.browser { Ok(None) } else { token_variable(ID_TOKEN) };
        };
        let text = std::fs::read_to_string(file).map_err(|error| Failure::io("read", file, &error))?;
        match text.trim() {
            "" => Err(Failure::new("BAD_TOKEN", format!("{} is empty", file.display()))
                .hint("write the identity token of the CI job into it")),
            token => Ok(Some(token.to_owned())),
        }
    }
}

/// What the user has now.
fn welcome(user: &FinishLoginReply, context: &str) -> String {
    let (roles, valid) = (user.roles.join(", "), Millis(user.valid_ms));
    format!("{} is logged in for {valid} as {roles}; context `{context}` is selected", user.user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_message_names_roles_and_context() {
        let user = FinishLoginReply {
            user: "ann@example.com".into(),
            roles: vec!["viewer".into(), "submitter in vision".into()],
            valid_ms: 43_200_000,
            ..FinishLoginReply::default()
        };
        let expected = "ann@example.com is logged in for 12h as viewer, submitter in vision; context `prod` \
            is selected";
        assert_eq!(welcome(&user, "prod"), expected);
    }
}
