//! `muster service endpoints`: the replicas that take requests, for people or for another proxy.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, parse};
use muster_documents::services::gateway::GatewayTableDoc;
use muster_proto::api::EndpointsRequest;

/// Lists the addresses of the replicas that take requests, also for Prometheus, Traefik or Envoy.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service endpoints\n  muster service endpoints digits --format envoy"
)]
pub(super) struct Args {
    /// Only this service.
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Only the services of this namespace.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Print JSON that this program reads.
    #[arg(long, value_name = "PROGRAM", value_parser = ["prometheus", "traefik", "envoy"])]
    format: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global) -> Done {
        let is_json = self.format.is_some() || self.output.is_json();
        let [format, name, namespace] =
            [self.format, self.name, self.namespace].map(Option::unwrap_or_default);
        let request = EndpointsRequest { format, name, namespace };
        let json =
            Client::new(global)?.call(async |api| api.services.endpoints(request.clone()).await).await?.json;
        if is_json {
            output::document(&json)?
        } else {
            output::data(&text(&parse(&json)?))?
        }
        Ok(DONE)
    }
}

fn text(all: &GatewayTableDoc) -> String {
    let mut table =
        Table::new(&["SERVICE", "=NAMESPACE", "ADDRESS", ">REVISION", ">REPLICA", "WORKER", "ROLE"]);
    for service in &all.services {
        let canary = service.canary.iter().map(|it| {
            (&it.endpoints, format!("{} ({} %)", if it.shadow { "shadow" } else { "canary" }, it.weight))
        });
        for (endpoints, role) in std::iter::once((&service.endpoints, "main".to_owned())).chain(canary) {
            for endpoint in endpoints {
                table.row([
                    service.name.clone(),
                    service.namespace.clone(),
                    endpoint.address.clone(),
                    endpoint.revision.to_string(),
                    endpoint.job.to_string(),
                    endpoint.worker.clone(),
                    role.clone(),
                ]);
            }
        }
    }
    table.render()
}
