//! What a cancel does to the last save and the results of an attempt. Out of scope: the stop of its program.

use super::ActionRunner;
use crate::run::attempt::Phase;
use muster_agent::Instruction;
use muster_blobs::Store;
use muster_host::clock::boot_ms;
use muster_model::jobs::checkpoint::prefix;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// A store that is busy with the upload still answers within this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// A shorter outage does not cost the save.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
/// Time for the attempt to keep its files and to write the reason, before its outputs are given up too.
const END_WITHIN: Duration = Duration::from_secs(15);

impl ActionRunner {
    /// Handles the instructions for cancelled attempts. The leader repeats them.
    pub fn follow_cancels(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            match *instruction {
                Instruction::AwaitSave { token } => self.await_last_save(token.0),
                Instruction::DiscardResults { token } => self.discard_results(token.0),
                Instruction::LimitStoring { token, keeps_outputs } => {
                    self.limit_storing(token.0, keeps_outputs)
                }
                _ => {}
            }
        }
    }

    fn await_last_save(&self, token: u64) {
        if let Some(local) = self.attempts.get(&token)
            && matches!(local.phase, Phase::Launched | Phase::Finishing { .. })
        {
            local.saver.set_cancelled();
        }
    }

    /// Ends the uploads of the attempt, also if its program has not ended yet.
    fn discard_results(&self, token: u64) {
        if let Some(local) = self.attempts.get(&token) {
            local.saver.end();
            local.discarded.cancel();
        }
    }

    /// Lets the attempt end while the store is down. Only a cluster with the rules of the last release asks for this.
    fn limit_storing(&mut self, token: u64, keeps_outputs: bool) {
        let Some(local) = self.attempts.get_mut(&token).filter(|it| it.store_watch.is_none()) else { return };
        let Phase::Finishing { give_up } = &local.phase else { return };
        let give_up = give_up.clone();
        let saver = local.saver.clone();
        let store = self.store.clone();
        let key = format!("{}/probe", prefix(local.kept.at));
        local.store_watch = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            outage(&store, &key).await;
            saver.set_gone_at(Some(boot_ms()));
            sleep(END_WITHIN).await;
            saver.end();
            if !keeps_outputs {
                give_up.cancel();
            }
        })));
    }
}

/// Waits until the store has not answered for [`OUTAGE_MAX`]. No object has this `key`.
async fn outage(store: &Store, key: &str) {
    let mut answered = Instant::now();
    loop {
        if matches!(timeout(ANSWER_WITHIN, store.exists_at(key)).await, Ok(Ok(_))) {
            answered = Instant::now();
        } else if answered.elapsed() >= OUTAGE_MAX {
            return;
        }
        sleep(PROBE_EVERY).await;
    }
}
