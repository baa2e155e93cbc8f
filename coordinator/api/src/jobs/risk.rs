//! Takes a worker's warnings about work at risk into the log, if they change anything there.

use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::training::risk::RiskWarning;
use muster_node::forward::Forward;
use tokio::sync::Semaphore;

/// Maximum number of commands in one proposal.
const COMMANDS_MAX: usize = 32;
/// An outage of the store makes all workers report at once, and they repeat what is left out.
static PROPOSING: Semaphore = Semaphore::const_new(4);

/// Proposes what the log lacks of a worker's warnings.
pub(crate) fn on_risk_warnings(forward: &Forward, worker: WorkerId, all: Vec<(Token, RiskWarning)>) {
    let is_new = |(token, warning): &(Token, RiskWarning)| {
        forward.read_now(|state, now| {
            let is_own = state.attempt(*token).is_some_and(|attempt| attempt.lives_on(worker));
            is_own && state.takes_risk_warning(*token, warning, now)
        })
    };
    let new = all.into_iter().map(|(token, warning)| (token, warning.printable())).filter(is_new);
    let command = |(token, warning)| Command::NoteRisk { token, warning: Box::new(warning) };
    let commands: Vec<Command> = new.take(COMMANDS_MAX).map(command).collect();
    if !commands.is_empty()
        && let Ok(turn) = PROPOSING.try_acquire()
    {
        let forward = forward.clone();
        muster_proto::tasks::spawn(async move {
            if let Err(error) = forward.propose(commands).await {
                tracing::debug!(%error, "cannot record that a task gets no complete checkpoint");
            }
            drop(turn);
        });
    }
}
