//! Decides whether an attempt that has not succeeded stores its results.

use super::ActionRunner;
use crate::artifacts::remainder::{Keeping, LAST_STOP, is_final};
use crate::run::attempt::{Local, Phase};
use crate::shim::client::Exit;
use muster_agent::Instruction;
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::retry::ChargedEnd;
use std::fs::File;
use std::io::ErrorKind;

impl ActionRunner {
    /// Notes the attempts that the leader stops for good.
    pub fn note_last_stops(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            if let Instruction::StoreResults { token } = instruction
                && let Some(local) = self.attempts.get_mut(&token.0)
                && !std::mem::replace(&mut local.is_stopped_for_good, true)
                && matches!(local.phase, Phase::Launched | Phase::Finishing { .. })
                && let Err(error) = File::create_new(local.saver.whose.root.join(LAST_STOP))
                && error.kind() != ErrorKind::AlreadyExists
            {
                tracing::warn!(%token, %error, "cannot record the stop of an attempt for the next agent");
            }
        }
    }
}

/// How an attempt that has `ended` keeps its results.
pub(super) fn of(local: &Local, exit: &Exit, ended: &Outcome) -> Option<Keeping> {
    let retries_left = local.more.retries_left.clone()?;
    let may_have_saved = local.kept.checkpoint.is_watched() || local.saver.saved_at().is_some();
    let is_stopped_for_good =
        local.is_stopped_for_good || (exit.stopped && local.saver.whose.root.join(LAST_STOP).exists());
    let is_last_failure = match ended {
        Outcome::Exit(0) | Outcome::Fenced => false,
        _ if is_stopped_for_good => true,
        _ if local.timed_out => !retries_left.tries_again(ChargedEnd::Timeout, 1),
        // An eviction has only time for the checkpoint.
        _ if exit.stopped => false,
        Outcome::Exit(EXIT_SAVED) if may_have_saved => false,
        _ => is_final(&retries_left, ended),
    };
    Some(Keeping {
        retries_left,
        is_last_failure,
        has_running_peers: local.more.has_peers && !is_stopped_for_good,
        name: Keeping::name_beside(local.kept.outputs.iter().chain(&local.more.compared)),
        saver: local.saver.clone(),
    })
}
