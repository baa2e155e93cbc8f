//! `muster reservation show NAME`: one reservation with its workers.

use super::list::{purpose, times};
use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::OutputArgs;
use muster_client::output::plural::plural;
use muster_client::output::visible::visible;
use muster_documents::{ReservationDoc, ReservationsDoc};
use muster_proto::api::ListRequest;

/// Shows a reservation with its workers.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster reservation show fans")]
pub struct Args {
    /// Name of the reservation.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The reservation does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (_, all) = client
            .document::<ReservationsDoc>(async |api| api.reservations.list(ListRequest {}).await)
            .await?;
        let Some(doc) = all.reservations.iter().find(|doc| doc.name == self.name) else {
            let message = format!("there is no reservation {:?}", self.name);
            let failure = Failure::new("RESERVATION_NOT_FOUND", message);
            return Err(failure.hint("`muster reservation list` lists the reservations"));
        };
        self.output.show(&serde_json::json!(doc).to_string(), || text(doc))?;
        Ok(DONE)
    }
}

fn text(doc: &ReservationDoc) -> String {
    let [start, end] = times(doc);
    let overlapping = match doc.overlapping_attempts {
        0 => String::new(),
        count => format!("{} from before the reservation", plural(count, "attempt")),
    };
    let lines = [
        ("name", doc.name.clone()),
        ("for", purpose(doc)),
        ("state", doc.state.clone()),
        ("start", start),
        ("end", end),
        ("workers", doc.workers.join(", ")),
        ("running", overlapping),
        ("reason", visible(&doc.reason)),
        ("user", doc.user.clone()),
    ];
    let lines = lines.into_iter().filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| format!("{name:<8} {value}")).collect::<Vec<_>>().join("\n")
}
