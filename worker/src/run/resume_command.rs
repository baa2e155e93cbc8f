//! What `checkpoint.resume` and `checkpoint.done` change in a launch: the command, and `$MUSTER_RESUME_SAVE`.
//! Out of scope: whether the checkpoint has more than logs, which the leader decides for all ranks.

use super::prepare::{Preparer, refused};
use crate::shim::client::{AttemptDirs, logs};
use muster_agent::StartOrder;
use muster_checkpoints::folder::{ForeignFiles, foreign_files};
use muster_checkpoints::newest_done;
use muster_isolation::with_rights;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_spec::Run;
use muster_model::workers::instruction::LaunchOrder;
use std::borrow::Cow;
use std::io;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

/// The command of `checkpoint.resume`, unless it cannot work. `has_save`: `$MUSTER_RESUME_SAVE` is not empty.
fn usable_resume(order: &LaunchOrder, has_save: bool) -> Option<&Run> {
    // Of a complete checkpoint of `watch`, another rank may have the file, and all must run the same command.
    let is_doubtful = order.resume.as_ref().is_some_and(|resume| resume.doubt.is_some());
    let all_lack_save = !has_save && (order.checkpoint.dir.is_some() || is_doubtful);
    order.checkpoint.resume.as_deref().filter(|command| !(all_lack_save && command.needs_resume_save()))
}

/// The command that an attempt runs.
pub(super) struct ChosenCommand<'a> {
    /// `None` for a command without a shell.
    pub script: Option<&'a str>,
    pub words: Cow<'a, [String]>,
}

impl<'a> ChosenCommand<'a> {
    /// The order keeps `run` beside `checkpoint.resume`, so that both get the same packages.
    pub fn of(order: &'a LaunchOrder, has_save: bool) -> Self {
        match usable_resume(order, has_save) {
            None => Self { script: order.shell.as_deref(), words: Cow::Borrowed(&order.argv) },
            Some(Run::Shell(script)) => Self { script: Some(script), words: Cow::Borrowed(&[]) },
            Some(Run::Exec(words)) => Self { script: None, words: words.iter().map(str::to_owned).collect() },
        }
    }
}

impl Preparer {
    /// The newest file of `checkpoint.done` in the first of the `restored` directories that has one.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub(super) async fn newest_save(
        &self,
        order: &StartOrder,
        dirs: &AttemptDirs,
        restored: Vec<PathBuf>,
        cancel: &CancellationToken,
    ) -> Result<Option<PathBuf>, Outcome> {
        if order.launch.checkpoint.done.is_none() || restored.is_empty() {
            return Ok(None);
        }
        let spec = order.launch.checkpoint.clone();
        let account = self.account(order)?;
        let root = dirs.root.clone();
        let searched = tokio::task::spawn_blocking(move || -> io::Result<Option<PathBuf>> {
            let foreign = if spec.dir.is_some() { foreign_files(&root)? } else { ForeignFiles::default() };
            let search = || restored.iter().find_map(|dir| newest_done(dir, &spec, &foreign.restored));
            // A shared folder can be closed to the worker, and can have files that the task may not see.
            let found = match &account {
                Some(account) => with_rights(account, search),
                None => search(),
            };
            // With an empty variable, this rank would start over while rank 0 resumes.
            Ok(found.or(foreign.withheld_done))
        });
        let found = cancel.run_until_cancelled(searched).await.ok_or(Outcome::Fenced)?;
        found.map_err(io::Error::other).flatten().map_err(|error| refused("$MUSTER_RESUME_SAVE", error))
    }

    /// Says in the log of the attempt which command it runs, and if it `lacks_save` although it has resumed.
    ///
    /// # Errors
    /// The outcome of the attempt, which then does not start.
    pub(super) fn announce_command(
        &self,
        order: &StartOrder,
        dirs: &AttemptDirs,
        lacks_save: bool,
    ) -> Result<(), Outcome> {
        const LINE: &str =
            "[muster] a checkpoint was restored, so `checkpoint.resume` runs in place of `run`";
        const WITHOUT_SAVE: &str = "[muster] `checkpoint.resume` needs $MUSTER_RESUME_SAVE, so `run` is used";
        let spec = &order.launch.checkpoint;
        let chosen = if usable_resume(&order.launch, !lacks_save).is_some() { LINE } else { WITHOUT_SAVE };
        let command = spec.resume.as_ref().map(|_| chosen.to_owned());
        let warning = spec.done.as_ref().filter(|_| lacks_save).map(|done| {
            format!(
                "[muster] warning: $MUSTER_RESUME_SAVE is empty, because no restored file matches `checkpoint.done` \
                 ({done:?}); name the file that the program writes last"
            )
        });
        let mut lines = warning.into_iter().chain(command);
        lines
            .try_for_each(|line| logs::append(&dirs.stderr(), self.log_cap, &line))
            .map_err(|error| refused("its log", error))
    }
}
