//! The best checkpoint: the step that `@best` means, and the values that workers report after a save.

use crate::service::Service;
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::training::best::SaveScores;
use muster_model::training::checkpoint_name::CheckpointName;
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use tokio::sync::Semaphore;

/// Maximum number of commands in one proposal.
const COMMANDS_MAX: usize = 32;
/// The indices of an array report at once, and workers repeat what is left out.
static PROPOSING: Semaphore = Semaphore::const_new(4);

impl Service {
    /// The name with the step that it means now, if it ends with `@best`. Any other name stays as it is.
    pub(crate) async fn fix_best(&self, name: CheckpointName) -> Result<CheckpointName, ApiError> {
        if !name.is_best {
            return Ok(name);
        }
        let target = name.target();
        Ok(Box::pin(self.list_checkpoints(&target)).await?.best_name(&target)?)
    }
}

/// Proposes what the log lacks of a worker's values.
pub(crate) fn on_save_scores(forward: &Forward, worker: WorkerId, all: Vec<(Token, SaveScores)>) {
    let is_new = |(token, scores): &(Token, SaveScores)| {
        forward.read(|state| {
            state.attempt(*token).is_some_and(|it| it.lives_on(worker) && state.lacks_scores(it, scores))
        })
    };
    let command = |(token, scores)| Command::NoteScores { token, scores: Box::new(scores) };
    let commands: Vec<Command> = all.into_iter().filter(is_new).take(COMMANDS_MAX).map(command).collect();
    if !commands.is_empty()
        && let Ok(turn) = PROPOSING.try_acquire()
    {
        let forward = forward.clone();
        muster_proto::tasks::spawn(async move {
            if let Err(error) = forward.propose(commands).await {
                tracing::debug!(%error, "cannot record the validation of a checkpoint");
            }
            drop(turn);
        });
    }
}
