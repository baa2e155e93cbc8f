//! `muster service scale` and `muster service delete`, and what all changes share.

use super::{Named, warn};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_client::services::stuck::get;
use muster_client::{Client, parse, request_id, user};
use muster_documents::services::route::{RouteDoc, RoutesDoc};
use muster_documents::services::service::ServiceChangedDoc;
use muster_proto::api::{ChangeServiceRequest, ListRoutingRequest, ScaleServiceRequest};

/// The options of every change.
#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

impl Common {
    pub(super) fn request(
        &self,
        named: &Named,
        revision: Option<u32>,
        reason: String,
    ) -> ChangeServiceRequest {
        let ((name, namespace), request_id) = (named.fields(), request_id(self.request_id.as_deref()));
        ChangeServiceRequest { request_id, user: user(), name, namespace, revision, reason }
    }

    /// Parses the answer, and prints it for `--output json`.
    pub(super) fn answer(&self, json: &str) -> Result<ServiceChangedDoc, Failure> {
        if self.output.is_json() {
            output::document(json)?;
        }
        parse(json)
    }
}

/// Sets the number of replicas, or its range. The setting holds until the next deployment.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service scale digits 4\n  muster service scale digits --min 0 --max 8\n  muster service scale digits --auto"
)]
pub(super) struct Scale {
    #[command(flatten)]
    named: Named,
    /// Number of replicas, whatever the load. 0 stops the service.
    #[arg(value_name = "N", required_unless_present_any = ["min", "max", "auto"])]
    replicas: Option<u32>,
    /// Fewest replicas. With 0, a request starts the first one.
    #[arg(long, value_name = "N", conflicts_with = "replicas")]
    min: Option<u32>,
    /// Most replicas.
    #[arg(long, value_name = "N", conflicts_with = "replicas")]
    max: Option<u32>,
    /// Return to the range of the job file.
    #[arg(long, conflicts_with_all = ["replicas", "min", "max"])]
    auto: bool,
    #[command(flatten)]
    common: Common,
}

impl Scale {
    pub(super) async fn run(self, global: &Global) -> Done {
        let ((name, namespace), request_id) =
            (self.named.fields(), request_id(self.common.request_id.as_deref()));
        let (min, max) = (self.replicas.or(self.min), self.replicas.or(self.max));
        let request =
            ScaleServiceRequest { request_id, user: user(), name, namespace, min, max, auto: self.auto };
        let answer =
            Client::new(global)?.change(async |api| api.services.scale(request.clone()).await).await?;
        let doc = self.common.answer(&answer.json)?.service;
        let range = if doc.min == doc.max {
            plural(doc.max.into(), "replica")
        } else {
            format!("{} to {} replicas, by load", doc.min, doc.max)
        };
        let until =
            if doc.scaled_by_hand { "until the next deployment or --auto" } else { "as in its job file" };
        output::talk(&format!("{}: {range}, {until}; {} ready now", doc.name, doc.ready));
        warn(&doc);
        Ok(DONE)
    }
}

/// Stops all replicas of a service and removes it with its revisions. Open requests end first.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster service delete digits")]
pub(super) struct Delete {
    #[command(flatten)]
    named: Named,
    /// Delete it even if a route uses it.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn refuse_if_routed(&self, client: &mut Client) -> Result<(), Failure> {
        // The deletion reports a service that is missing, unless it is a repeated request.
        let Ok((_, details)) = get(client, self.named.fields()).await else { return Ok(()) };
        let (name, request) = (&self.named.name, ListRoutingRequest { namespace: details.service.namespace });
        let (_, all) =
            client.document::<RoutesDoc>(async |api| api.routing.list_routes(request.clone()).await).await?;
        let uses = |route: &&RouteDoc| {
            route.classifier.as_ref() == Some(name) || route.tiers.iter().any(|tier| tier.service == *name)
        };
        let routes: Vec<String> =
            all.routes.iter().filter(uses).map(|it| format!("route {}", it.name)).collect();
        if routes.is_empty() {
            return Ok(());
        }
        Err(Failure::new("SERVICE_IN_USE", format!("service {name} is used by {}", routes.join(", "))).hint(
            "its requests would fail or go to another tier, which may cost more; change the route with \
             `muster route put`, or add --force",
        ))
    }

    pub(super) async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        if !self.force {
            self.refuse_if_routed(&mut client).await?;
        }
        let request = self.common.request(&self.named, None, String::new());
        let answer = client.change(async |api| api.services.delete(request.clone()).await).await?;
        let doc = self.common.answer(&answer.json)?.service;
        let replicas = if doc.ready > 0 { "; its replicas stop when their requests have ended" } else { "" };
        output::talk(&format!("{}: deleted{replicas}", doc.name));
        Ok(DONE)
    }
}
