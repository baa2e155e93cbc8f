//! `muster reservation delete NAME`: ends a reservation of an operator.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_proto::api::DeleteReservationRequest;

/// Deletes a reservation. Its workers take all tasks again.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster reservation delete fans")]
pub struct Args {
    /// Name of the reservation.
    #[arg(value_name = "NAME")]
    name: String,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The reservation does not exist, the caller is no operator, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request_id = request_id(self.request_id.as_deref());
        let request = DeleteReservationRequest { request_id, name: self.name.clone() };
        let mut client = Client::new(global)?;
        let json = client.change(async |api| api.reservations.delete(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(&format!("{}: the reservation is deleted", self.name));
        Ok(DONE)
    }
}
