//! What users change in a running attempt: they send it a signal, or update its time limit.

use super::ActionRunner;
use crate::batch::signalling;
use crate::journal::{Record, values};
use crate::run::attempt::Phase;
use crate::session::Outbox;
use muster_agent::Instruction;
use muster_model::jobs::batch_change::Reach;
use muster_proto::worker::Signalled;
use muster_proto::worker::worker_message::Kind as Up;

impl ActionRunner {
    pub(super) fn pass_signal(&self, token: u64, signal: i32, reach: Reach, outbox: Option<&Outbox>) {
        if reach == Reach::Handlers {
            // No user waits for its confirmation.
            return self.shim.signal(token, signal);
        }
        if reach == Reach::All {
            self.shim.deliver(token, signal);
        } else if let Some(local) = self.attempts.get(&token).filter(|local| local.kept.rank == 0) {
            let processes = local.saver.whose.processes.clone();
            tokio::task::spawn_blocking(move || signalling::send(&processes, signal, reach));
        }
        let hangs = self.hanging.contains(&None) || self.hanging.contains(&Some(token));
        if let Some(outbox) = outbox.filter(|_| !hangs) {
            outbox.send(Up::Signalled(Signalled { token, signal }));
        }
    }

    /// Takes the time limits among the instructions.
    pub fn update_limits(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            let Instruction::TimeLimit { token, timeout_ms } = *instruction else { continue };
            let local = self.attempts.get_mut(&token.0).filter(|it| matches!(it.phase, Phase::Launched));
            let Some(local) = local else { continue };
            signalling::tell_limit(&self.preparer.dirs.of(token.0).scratch, timeout_ms);
            // The shim cannot shorten a deadline, so only the leader enforces a shorter limit.
            let own = local.more.timeout_ms.zip(timeout_ms).map(|(old, new)| old.max(new));
            if std::mem::replace(&mut local.more.timeout_ms, own) != own {
                let attempt = values::encode(&(local.kept.clone(), local.more.clone()));
                if let Err(error) = self.journal.append(&[Record::Started { token: token.0, attempt }]) {
                    tracing::error!(%error, "cannot write a new time limit to the journal");
                }
            }
        }
    }
}
