//! The loops in which the leader sends the runs of indices to the MLflow server. They remember nothing that
//! matters: a run stays due in the state until the server has it. `rounds` decides which runs are sent next,
//! `sending` sends one, and `notes` tells users of those that went wrong.

pub(crate) mod notes;
mod rounds;
mod sending;

use super::definitions::firings::next_look;
use crate::service::Service;
use muster_drivers::mlflow::{Mlflow, MlflowConfig};
use muster_model::automation::mlflow::{FIRST, MlflowServer, RunPhase};
use muster_model::automation::notify::NotifyChange;
use muster_model::command::Command;
use rounds::send_runs;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const PHASES: [RunPhase; 2] = [RunPhase::Awaited, RunPhase::Due];
/// Pause between probes, and after a round with nothing but errors.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause between probes while the server is up and no run waits.
const IDLE_PAUSE: Duration = Duration::from_secs(10);
/// A server that takes longer for a probe is down.
const PROBE_WITHIN: Duration = Duration::from_secs(10);

/// Runs until the member stops.
pub async fn run(service: Service, config: MlflowConfig) {
    let client = config.url.as_ref().and_then(|_| {
        Mlflow::new(config.clone())
            .inspect_err(|error| tracing::error!(%error, "cannot use `mlflow.url`"))
            .ok()
    });
    if let Some(client) = &client {
        tokio::join!(watch(&service, config.base(), Some(client)), send_runs(&service, client));
    } else {
        watch(&service, "", None).await;
    }
}

fn command(change: NotifyChange) -> Command {
    Command::ChangeNotify { request: None, change: Box::new(change) }
}

/// Keeps the server in the log.
async fn watch(service: &Service, url: &str, client: Option<&Mlflow>) {
    let mut last_probe = Instant::now();
    while next_look(service).await {
        let (known, is_paused, has_work) = service.forward.read(|state| {
            let notify = state.notifications();
            let has_work = PHASES.iter().any(|phase| notify.mlflow_runs(*phase, FIRST).next().is_some());
            (notify.mlflow_server().clone(), notify.head().is_paused, has_work)
        });
        let is_due = has_work || known.is_down || (!is_paused && last_probe.elapsed() >= IDLE_PAUSE);
        let probed = client.filter(|_| known.url == url && is_due);
        let fault = match probed {
            None => None,
            Some(_) if is_paused => Some("a restore has paused it until `muster notify retry`".to_owned()),
            Some(client) => match timeout(PROBE_WITHIN, client.probe()).await {
                Ok(answer) => answer.err().map(|error| error.to_string()),
                Err(_) => Some(format!("no answer within {PROBE_WITHIN:?}")),
            },
        };
        let server = MlflowServer { url: url.to_owned(), is_down: fault.is_some() };
        if let Some(term) = service.forward.led_term().filter(|_| server != known) {
            if let Some(error) = fault {
                tracing::warn!(%error, "MLflow unavailable; tasks start without it, and their runs are sent later");
            }
            // After an error, it still differs at the next look.
            let _ = service.forward.one_in(term, command(NotifyChange::SetMlflow(server))).await;
        }
        if probed.is_some() {
            last_probe = Instant::now();
            sleep(PAUSE).await;
        }
    }
}
