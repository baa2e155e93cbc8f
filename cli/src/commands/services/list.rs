//! `muster service list`: one line for each service.

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::view;
use muster_documents::services::service::ServicesDoc;
use muster_proto::api::ListServicesRequest;
use std::collections::BTreeSet;

/// Lists the services with their state, replicas and address.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster service list")]
pub(super) struct Args {
    /// Only the services of this namespace.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global) -> Done {
        let request = ListServicesRequest { namespace: self.namespace.unwrap_or_default(), job: None };
        view::print(global, self.output, async |api| api.services.list(request.clone()).await, text).await
    }
}

fn text(all: &ServicesDoc) -> String {
    if all.services.is_empty() {
        output::talk("no services; a task with `service` in a job file deploys one");
    }
    let warnings: BTreeSet<&String> = all.services.iter().flat_map(|doc| &doc.warnings).collect();
    warnings.iter().for_each(|warning| output::talk(&format!("warning: {warning}")));
    let mut table = Table::new(&["NAME", "=NAMESPACE", "*STATE", ">REVISION", ">READY", "?IN FLIGHT", "URL"]);
    for doc in &all.services {
        let stable = doc.revision.map(|revision| revision.to_string());
        let new = doc.rollout.as_ref().map(|rollout| rollout.to.to_string());
        table.row([
            doc.name.clone(),
            doc.namespace.clone(),
            doc.state.clone(),
            stable.into_iter().chain(new).collect::<Vec<_>>().join("->"),
            format!("{}/{}", doc.ready, doc.wanted),
            doc.load.as_ref().map(|load| format!("{:.1}", load.in_flight)).unwrap_or_default(),
            doc.urls.first().cloned().unwrap_or_default(),
        ]);
    }
    table.render()
}
