//! `muster owner set OBJECT`: protects an object, or hands it over.

use muster_calls::access::{OwnerUpdate, SetOwner};
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::OutputArgs;

/// Limits an object to some users, or gives it to another one.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)), after_help = "Examples:\n  muster owner set alias:models/digits@prod --protect\n  muster owner set secret:HF_TOKEN --users ann,bob\n  muster owner set service:api --to eva")]
pub struct Args {
    /// KIND:NAME with job, stored-job, service, route, key, secret, collection, alias, slo, published, host or
    /// port; or notify-secret.
    #[arg(value_name = "OBJECT")]
    object: String,
    /// Only its owner and operators may change it, or use it if it is a secret.
    #[arg(long, group = "change")]
    protect: bool,
    /// Protect it, and let these users change it, or use the secret. Replaces the list; `none` empties it.
    #[arg(long, value_name = "USER,…", value_delimiter = ',', group = "change")]
    users: Option<Vec<String>>,
    /// End the protection. All contributors of its namespace can then use a secret.
    #[arg(long, group = "change", conflicts_with_all = ["protect", "users"])]
    open: bool,
    /// For admins: the new owner. Stored jobs and new replicas then run in that name.
    #[arg(long, value_name = "USER", group = "change")]
    to: Option<String>,
    /// Namespace of the object. Default: your only one, else `default`.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The call is refused, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let users = self.users.map(|users| if users == ["none"] { Vec::new() } else { users });
        let protect = (self.protect || self.open).then_some(self.protect);
        let body =
            OwnerUpdate { object: self.object, namespace: self.namespace, protect, users, to: self.to };
        let (json, doc) = Client::new(global)?.ask(SetOwner { body }).await?;
        self.output.show(&json, || super::table(&doc))?;
        Ok(DONE)
    }
}
