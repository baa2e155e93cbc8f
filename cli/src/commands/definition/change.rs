//! `muster job delete`, `muster schedule pause` and `muster schedule resume`.

use super::Named;
use super::put::parsed;
use crate::args::Global;
use crate::client::{Client, request_id, user};
use crate::failure::{DONE, Done};
use crate::output::{self, OutputArgs};
use muster_core::api_types::DefinitionChangedDoc;
use muster_proto::api::ChangeDefinitionRequest;

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Delete,
    Pause,
    Resume,
}

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    named: Named,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global, change: Change) -> Done {
        let ((name, namespace), request_id) = (self.named.fields(), request_id(self.request_id.as_deref()));
        let request = ChangeDefinitionRequest { request_id, user: user(), name, namespace };
        let mut client = Client::new(global)?;
        let answer = client.change(async |api| match change {
            Change::Delete => api.definitions.delete(request.clone()).await,
            Change::Pause => api.definitions.pause(request.clone()).await,
            Change::Resume => api.definitions.resume(request.clone()).await,
        });
        let json = answer.await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        let DefinitionChangedDoc { definition: doc, changed } = parsed(&json)?;
        let next = doc.next.map(|next| format!("; it runs next at {next}")).unwrap_or_default();
        let done = match (change, changed) {
            (Change::Delete, _) if doc.running > 0 => "deleted; its jobs continue".to_owned(),
            (Change::Delete, _) => "deleted".to_owned(),
            (Change::Pause, true) => "paused".to_owned(),
            (Change::Pause, false) => "already paused".to_owned(),
            (Change::Resume, true) => format!("resumed{next}"),
            (Change::Resume, false) => format!("not paused{next}"),
        };
        output::talk(&format!("{}: {done}", doc.name));
        Ok(DONE)
    }
}
