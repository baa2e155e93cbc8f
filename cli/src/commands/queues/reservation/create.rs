//! `muster reservation create NAME`: reserves workers for maintenance or for a queue.

use crate::commands::queues::unknown;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs, time, zone};
use muster_client::{Client, parse, request_id};
use muster_documents::ReservationDoc;
use muster_model::values::rfc3339::{parse_local, rfc3339};
use muster_proto::api::CreateReservationRequest;

/// Reserves workers for maintenance, or for the tasks of one queue.
///
/// Until the end, other tasks start there only if their time limit ends before the start. Running tasks are
/// not stopped. --evict changes both.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster reservation create fans --worker w1 --start 2h --duration 30m\n  muster reservation create paper --label rack=r7 --duration 3d --queue vision"
)]
pub struct Args {
    /// Name of the reservation.
    #[arg(value_name = "NAME")]
    name: String,
    /// Name of a worker. Can be repeated, or be a list with commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',', required_unless_present = "label")]
    worker: Vec<String>,
    /// Reserve the workers that have this label now. If repeated, they must have all.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// When it starts: a duration from now as in 2h, a local time as in "2027-01-09 08:00", or RFC 3339
    /// [default: now].
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// How long it lasts, e.g. 4h.
    #[arg(long, value_name = "DURATION", required_unless_present = "end", conflicts_with = "end")]
    duration: Option<String>,
    /// When it ends: a local time, or RFC 3339.
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// The queue whose tasks may use the workers. Without it, the reservation is for maintenance.
    #[arg(long, value_name = "QUEUE")]
    queue: Option<String>,
    /// Let all tasks run until shortly before the start, and evict them then.
    #[arg(long)]
    evict: bool,
    /// A note for other users.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The reservation is invalid or overlaps another one, the caller is no operator, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = CreateReservationRequest {
            request_id: request_id(self.request_id.as_deref()),
            name: self.name,
            workers: self.worker,
            labels: self.label,
            start: self.start.map(with_zone).unwrap_or_default(),
            end: self.end.map(with_zone).unwrap_or_default(),
            duration: self.duration.unwrap_or_default(),
            queue: self.queue,
            evict: self.evict,
            reason: self.reason.unwrap_or_default(),
        };
        let mut client = Client::new(global)?;
        let warning = unknown::warning(&mut client, request.queue.as_deref()).await?;
        let json = client.change(async |api| api.reservations.create(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        let doc = parse::<ReservationDoc>(&json)?;
        let workers = plural(doc.workers.len() as u64, "worker");
        let [start, end] =
            [&doc.start, &doc.end].map(|time| time.as_deref().map(zone::stamp).unwrap_or_default());
        output::talk(&format!("{}: {workers} reserved from {start} until {end}", doc.name));
        if let Some(warning) = warning {
            output::talk(&warning);
        }
        if doc.overlapping_attempts > 0 {
            let attempts = plural(doc.overlapping_attempts, "attempt");
            output::talk(&format!(
                "warning: {attempts} may still run there at the start\n\
                 hint: --evict or `muster worker drain NAME --deadline DURATION` evicts tasks in time"
            ));
        }
        Ok(DONE)
    }
}

/// A local time in RFC 3339, because the coordinator may have another time zone. Other texts stay.
fn with_zone(text: String) -> String {
    // A time without a date is the next one.
    let tomorrow = zone::local(time::now_ms()) + 86_400_000;
    let local = parse_local(&text, tomorrow).filter(|_| text.starts_with(|c: char| c.is_ascii_digit()));
    local.map_or(text, |local| rfc3339(zone::utc(local)))
}
