//! Takes the metrics that running ranks have found not to be finite into the log.

use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::training::guard::{Divergence, METRIC_NAME_MAX};
use muster_node::forward::Forward;
use tokio::sync::Semaphore;

/// Maximum number of commands in one proposal.
const COMMANDS_MAX: usize = 32;
/// All ranks of a gang report at once, and workers repeat what is left out.
static PROPOSING: Semaphore = Semaphore::const_new(4);

/// Proposes what the log lacks of a worker's findings.
pub(crate) fn on_divergences(forward: &Forward, worker: WorkerId, all: Vec<(Token, Divergence)>) {
    let is_new = |(token, found): &(Token, Divergence)| {
        forward.read(|state| {
            state.attempt(*token).is_some_and(|attempt| {
                attempt.lives_on(worker)
                    && found.metric.len() <= METRIC_NAME_MAX
                    && found.replaces(attempt.progress.divergence.as_deref())
            })
        })
    };
    let new = all.into_iter().filter(is_new).take(COMMANDS_MAX);
    let commands: Vec<Command> = new.map(|(token, found)| Command::NoteDivergence { token, found }).collect();
    if !commands.is_empty()
        && let Ok(turn) = PROPOSING.try_acquire()
    {
        let forward = forward.clone();
        muster_proto::tasks::spawn(async move {
            if let Err(error) = forward.propose(commands).await {
                tracing::debug!(%error, "cannot record that a metric of a task is not finite");
            }
            drop(turn);
        });
    }
}
