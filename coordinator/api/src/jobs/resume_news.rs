//! Takes what workers tell about attempts that have resumed into the log, if it changes anything there.

use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::flaw::listed;
use muster_model::training::bearing::ResumeNews;
use muster_node::forward::Forward;
use tokio::sync::Semaphore;

/// Maximum number of commands in one proposal.
const COMMANDS_MAX: usize = 32;
/// All ranks of a gang report at once, and workers repeat what is left out.
static PROPOSING: Semaphore = Semaphore::const_new(4);

/// Proposes what the log lacks of a worker's news.
pub(crate) fn on_resume_news(forward: &Forward, worker: WorkerId, all: Vec<(Token, ResumeNews)>) {
    let is_new = |(token, news): &(Token, ResumeNews)| {
        forward.read(|state| {
            state.attempt(*token).is_some_and(|it| it.lives_on(worker) && state.lacks_resume_news(it, news))
        })
    };
    let command = |(token, mut news): (Token, ResumeNews)| {
        news.missing_best = news.missing_best.map(|name| listed([name].into_iter()));
        Command::NoteResume { token, news: Box::new(news) }
    };
    let commands: Vec<Command> = all.into_iter().filter(is_new).take(COMMANDS_MAX).map(command).collect();
    if !commands.is_empty()
        && let Ok(turn) = PROPOSING.try_acquire()
    {
        let forward = forward.clone();
        muster_proto::tasks::spawn(async move {
            if let Err(error) = forward.propose(commands).await {
                tracing::debug!(%error, "cannot record that a task does not continue its checkpoint");
            }
            drop(turn);
        });
    }
}
