//! `muster worker remove ID`: removes a worker for good.

use super::unstored;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_proto::api::WorkerRequest;
use serde_json::json;

/// Removes a worker that is lost or drained.
///
/// If its agent still runs or returns, it stops the tasks that it still has and ends. To use the
/// machine again, start it with an empty data directory and a new join token.
///
/// Tasks of a lost worker may still run until their leases are over; such a worker can only be
/// removed with --lost. If it has registered again without these tasks, the command ends the tasks and does
/// not remove the worker.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster worker remove w1\n  muster worker remove w1 --lost")]
pub struct Args {
    /// Name or number of the worker.
    #[arg(value_name = "ID")]
    id: String,
    /// Confirm that the machine is off: its tasks start elsewhere at once. If it still runs, they
    /// run twice.
    #[arg(long)]
    lost: bool,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The worker does not exist or is still in service, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = WorkerRequest {
            request_id: request_id(self.request_id.as_deref()),
            worker: self.id.clone(),
            user: user(),
            is_off: self.lost,
        };
        let mut client = Client::new(global)?;
        let ended = match client.change(async |api| api.remove_worker(request.clone()).await).await {
            Ok(reply) => reply.indices,
            Err(failure) => return Err(with_unstored(failure, unstored::on(&mut client, &self.id).await)),
        };
        if self.output.is_json() {
            let worker = &self.id;
            let doc = if ended == 0 {
                json!({"worker": worker})
            } else {
                json!({"worker": worker, "indices": ended})
            };
            output::data(&doc.to_string())?;
        }
        output::talk(&result(&self.id, ended));
        Ok(DONE)
    }
}

/// `ended`: the number of unreachable tasks that ended, because the worker has registered again.
fn result(worker: &str, ended: u64) -> String {
    if ended == 0 {
        return format!("{worker} is removed; its agent ends if it still runs or returns");
    }
    let tasks = plural(ended, "unreachable task");
    format!("{tasks} ended and will start again; {worker} has registered again, and stays")
}

/// Adds the number of tasks whose results only the worker has, because such a worker cannot be
/// removed.
fn with_unstored(failure: Failure, count: u64) -> Failure {
    if count == 0 {
        return failure;
    }
    let message = format!("{}; {} are not stored yet", failure.message, unstored::results(count));
    Failure { message, ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remove_message_states_whether_the_worker_stays() {
        assert_eq!(result("w2", 0), "w2 is removed; its agent ends if it still runs or returns");
        let message = "2 unreachable tasks ended and will start again; w2 has registered again, and stays";
        assert_eq!(result("w2", 2), message);
    }

    #[test]
    fn remove_error_counts_the_results_that_are_not_stored() {
        let refused = Failure::new("WORKER_IN_USE", "w2 is draining");
        assert_eq!(with_unstored(refused.clone(), 0), refused);
        let message = with_unstored(refused, 3).message;
        assert_eq!(message, "w2 is draining; the results of 3 finished tasks are not stored yet");
    }
}
