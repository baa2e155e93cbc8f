//! `muster worker undrain ID…`: ends drains, and pauses by circuit breakers.

use super::list;
use super::selection::SelectedWorkers;
use muster_client::failure::{DONE, Done, Failure, UNREACHABLE};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::{WorkerDoc, WorkerStateWord};
use muster_proto::api::{DrainRequest, GetRequest};
use serde_json::json;

/// Ends the drain of workers, or their pause after failures, so that they can take new tasks.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster worker undrain w1\n  muster worker undrain --label rack=r2")]
pub struct Args {
    #[command(flatten)]
    workers: SelectedWorkers,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A worker does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let ids = self.workers.resolve(&mut client).await?;
        let request = request_id(self.request_id.as_deref());
        let mut faults = Vec::new();
        for id in &ids {
            let request = if ids.len() == 1 { request.clone() } else { format!("{request}:{id}") };
            match undrain(&mut client, id, request).await {
                Ok((before, after)) => {
                    if self.output.is_json() {
                        output::data(&json!({"worker": id, "state": after.state_word()}).to_string())?;
                    }
                    output::talk(&result(&before, &after));
                }
                Err(failure) if failure.exit == UNREACHABLE => return Err(failure),
                Err(failure) => faults.push(failure),
            }
        }
        muster_client::failure::all(faults)?;
        Ok(DONE)
    }
}

/// Ends the drain of one worker. Returns the worker before and after it.
async fn undrain(
    client: &mut Client,
    id: &str,
    request_id: String,
) -> Result<(WorkerDoc, WorkerDoc), Failure> {
    let worker_id = id.to_owned();
    let request = DrainRequest { request_id, worker: worker_id, user: user(), ..DrainRequest::default() };
    let before = worker(client, id).await?;
    client.change(async |api| api.undrain(request.clone()).await).await?;
    Ok((before, worker(client, id).await?))
}

async fn worker(client: &mut Client, id: &str) -> Result<WorkerDoc, Failure> {
    let ask = GetRequest { id: id.to_owned() };
    Ok(client.document(async |api| api.get_worker(ask.clone()).await).await?.1)
}

/// What the command changed, and why the worker still takes no work, if so.
fn result(before: &WorkerDoc, after: &WorkerDoc) -> String {
    let name = &after.name;
    let drain_ended = before.drain_reason.is_some() && after.drain_reason.is_none();
    let breaker_closed = before.breaker.is_some() && after.breaker.is_none();
    let done = match (drain_ended, breaker_closed) {
        _ if before.repair.is_some() && after.repair.is_none() => {
            format!("{name}: repair ended; quarantined GPUs wait for `muster gpus return`")
        }
        (true, true) => format!("{name}: drain ended and circuit breaker closed"),
        (true, false) => format!("{name}: drain ended"),
        (false, true) => format!("{name}: circuit breaker closed"),
        (false, false) if after.drain_reason.is_some() => format!("{name} still fails a check"),
        (false, false) => format!("{name} was not draining"),
    };
    let now = match (&after.notice, &after.breaker) {
        _ if after.state == WorkerStateWord::Lost => "it is lost, and takes work when it returns".to_owned(),
        (Some(_), _) => format!(
            "it has a preemption notice, so no new work is placed there; `muster worker notice {name} \
             --withdraw` withdraws it"
        ),
        (_, Some(breaker)) => format!("its circuit breaker stays open: {}", list::pause(breaker)),
        _ if after.state == WorkerStateWord::Ready && after.disk_full => {
            "its disk is full, so it gets no tasks".to_owned()
        }
        _ if after.state == WorkerStateWord::Ready && after.shim_hangs => {
            "its shim does not answer, so it gets no tasks".to_owned()
        }
        _ if after.state == WorkerStateWord::Ready => "it takes new work".to_owned(),
        _ => format!("it is {}", after.state),
    };
    format!("{done}; {now}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{BreakerDoc, NoticeDoc};

    #[test]
    fn undrain_message_states_what_changed() {
        let ready = WorkerDoc { name: "w3".into(), state: "ready".into(), ..WorkerDoc::default() };
        let drained = WorkerDoc { state: "drained".into(), drain_reason: Some("x".into()), ..ready.clone() };
        let breaker = BreakerDoc { state: "probing".into(), reason: "r".into(), ..BreakerDoc::default() };
        let paused = WorkerDoc { breaker: Some(breaker), ..ready.clone() };
        let noticed =
            WorkerDoc { state: "drained".into(), notice: Some(NoticeDoc::default()), ..ready.clone() };
        for (before, after, expected) in [
            (&drained, &ready, "w3: drain ended; it takes new work"),
            (&paused, &ready, "w3: circuit breaker closed; it takes new work"),
            (&ready, &ready, "w3 was not draining; it takes new work"),
            (&paused, &paused, "w3 was not draining; its circuit breaker stays open: r; a probe is running"),
            (
                &drained,
                &noticed,
                "w3: drain ended; it has a preemption notice, so no new work is placed there; `muster worker \
                 notice w3 --withdraw` withdraws it",
            ),
        ] {
            assert_eq!(result(before, after), expected);
        }
    }
}
