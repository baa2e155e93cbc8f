//! `muster job list` and `muster schedule list`: one line for each definition.

use super::{result, when};
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::view;
use muster_documents::{DefinitionDoc, DefinitionsDoc};
use muster_proto::api::ListDefinitionsRequest;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only the definitions of this namespace.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global, text: fn(&DefinitionsDoc) -> String) -> Done {
        let request = ListDefinitionsRequest { namespace: self.namespace.unwrap_or_default() };
        view::print(global, self.output, async |api| api.definitions.list(request.clone()).await, text).await
    }
}

pub(super) fn definitions(all: &DefinitionsDoc) -> String {
    if all.definitions.is_empty() {
        output::talk("no job definitions are stored\nhint: `muster ps` lists the jobs that were submitted");
    }
    let mut table = Table::new(&["NAME", "NAMESPACE", ">VERSION", "OWNER", "RUNS ON"]);
    for doc in &all.definitions {
        table.row([
            doc.name.clone(),
            doc.namespace.clone(),
            doc.version.to_string(),
            doc.owner.clone(),
            when(doc),
        ]);
    }
    table.render()
}

pub(super) fn schedules(all: &DefinitionsDoc) -> String {
    let mut table = Table::new(&["NAME", "=NAMESPACE", "~RUNS ON", "*NEXT", "?WAITING", "*LAST"]);
    let is_automatic = |doc: &&DefinitionDoc| doc.schedule.is_some() || !doc.triggers.is_empty();
    for doc in all.definitions.iter().filter(is_automatic) {
        let next = if doc.paused { "paused".to_owned() } else { doc.next.clone().unwrap_or_default() };
        let last = doc.last.as_ref().map(result).unwrap_or_default();
        table.row([doc.name.clone(), doc.namespace.clone(), when(doc), next, doc.waiting.to_string(), last]);
        doc.warnings.iter().for_each(|warning| output::talk(&format!("warning: {}: {warning}", doc.name)));
    }
    table.render()
}
