//! `muster user remove NAME`: removes the roles and tokens of a user.

use crate::commands::access::owner::table;
use muster_calls::access::{Leaving, ListOwned, OwnedDoc, OwnedFilter, RemoveUser};
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_proto::api::RemoveUserRequest;
use serde_json::json;

/// Removes a user with all roles and tokens, and lists what goes on in that name.
///
/// With --stop or --hand-over, the user may have been removed before.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster user remove bob\n  muster user remove bob --hand-over ann")]
pub struct Args {
    /// Name of the user.
    #[arg(value_name = "NAME")]
    name: String,
    /// Cancel the user's jobs, pause stored jobs, scale services to 0 and revoke keys. No data is deleted.
    #[arg(long, conflicts_with = "request_id")]
    stop: bool,
    /// Give all objects to this user.
    #[arg(long, value_name = "USER", conflicts_with = "request_id")]
    hand_over: Option<String>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The user does not exist or is the last admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (mut client, name, acts) =
            (Client::new(global)?, &self.name, self.stop || self.hand_over.is_some());
        let (removed, left) = if acts {
            let query = Leaving { stop: Some(self.stop), hand_over: self.hand_over.clone() };
            (None, client.ask(RemoveUser { name: name.clone(), query }).await?.1)
        } else {
            let request =
                RemoveUserRequest { request_id: request_id(self.request_id.as_deref()), user: name.clone() };
            // Before the removal, which may end the caller's token.
            let query = OwnedFilter { user: Some(name.clone()), namespace: None };
            let before = client.ask(ListOwned { query: query.clone() }).await;
            let reply = client.change(async |api| api.access.remove_user(request.clone()).await).await?;
            let left = client.ask(ListOwned { query }).await.or(before);
            let left = left.inspect_err(|_| {
                output::talk(&format!(
                    "warning: cannot list what goes on; try `muster owner list --user {name}`"
                ))
            });
            (Some(reply.indices), left.map(|(_, doc)| doc).unwrap_or_default())
        };
        output::talk(&format!("user {name} is removed, with all roles and tokens"));
        if self.output.is_json() {
            output::data(
                &json!({"user": name, "removed": removed, "objects": left.objects, "omitted": left.omitted})
                    .to_string(),
            )?;
        } else if !left.objects.is_empty() {
            output::talk(&table(&left));
        }
        hints(name, &left, acts).for_each(|hint| output::talk(&format!("hint: {hint}")));
        Ok(DONE)
    }
}

/// The next steps for what a removed user leaves behind.
fn hints(name: &str, left: &OwnedDoc, has_acted: bool) -> impl Iterator<Item = String> {
    let has = |kind: &str, active: bool| {
        left.objects.iter().any(|it| it.object.starts_with(kind) && it.active == active)
    };
    let all = [
        (
            !has_acted && left.objects.iter().any(|it| !it.object.starts_with("worker:")),
            "jobs, services and keys go on, and runs of stored jobs are refused; repeat the command with \
             --stop, --hand-over USER or both"
                .to_owned(),
        ),
        (
            has_acted && has("key:", true),
            format!("{name} may know the keys; replace them: `muster key revoke`, `muster key create`"),
        ),
        (
            has("secret:", false),
            format!("{name} knows the secrets; give them new values with `muster secret set`"),
        ),
        (
            has("token:", true),
            format!("{name} has seen the tokens; replace them: `muster token create`, `muster token revoke`"),
        ),
        (
            has("worker:", false) || has("worker:", true),
            format!(
                "the workers have the files of {name}, and get no tasks until they join with an empty data directory"
            ),
        ),
        (
            has("subscription:", false),
            "the subscriptions have ended; set those that you need with `muster notify set`".to_owned(),
        ),
    ];
    all.into_iter().filter_map(|(applies, hint)| applies.then_some(hint))
}
