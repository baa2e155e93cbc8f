//! `muster reservation list`: one line for each reservation.

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{OutputArgs, zone};
use muster_client::view;
use muster_documents::{ReservationDoc, ReservationsDoc};
use muster_proto::api::ListRequest;

/// Lists the reservations of operators, of drains with a deadline, and of waiting tasks.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster reservation list")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        view::print(
            global,
            self.output,
            async |api| api.reservations.list(ListRequest {}).await,
            |doc: &ReservationsDoc| table(&doc.reservations),
        )
        .await
    }
}

/// What the workers are kept for.
pub(super) fn purpose(doc: &ReservationDoc) -> String {
    doc.queue.as_ref().map_or_else(|| doc.kind.clone(), |queue| format!("queue {queue}"))
}

/// The start and the end in local time.
pub(super) fn times(doc: &ReservationDoc) -> [String; 2] {
    [(&doc.start, "unknown"), (&doc.end, "-")]
        .map(|(time, none)| time.as_deref().map_or_else(|| none.to_owned(), zone::stamp))
}

fn table(reservations: &[ReservationDoc]) -> String {
    let mut table = Table::new(&["NAME", "FOR", "STATE", ">WORKERS", "START", "END"]);
    for doc in reservations {
        let [start, end] = times(doc);
        table.row([
            doc.name.clone(),
            purpose(doc),
            doc.state.clone(),
            doc.workers.len().to_string(),
            start,
            end,
        ]);
    }
    table.render()
}
