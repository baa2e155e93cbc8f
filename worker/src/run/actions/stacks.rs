//! Sends the stacks of an attempt to a member, and saves those of a stalled one before its stop.

use super::stopping::StopOrder;
use super::{ActionRunner, Internal, Turn};
use crate::logs;
use crate::run::attempt::{Local, Phase};
use crate::session::Outbox;
use muster_agent::Instruction;
use muster_model::training::evidence::{STACKS_BIT, stacks_key};
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{LogData, LogRequest, WorkerMessage};
use muster_stacks::spy;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a stop waits for the stacks. The end of one rank changes the stacks of the others, so even the
/// fastest worker gives them some time.
const HOLD_MIN: Duration = Duration::from_millis(300);
const HOLD_MAX: Duration = Duration::from_millis(2_500);

/// The stalled attempts by token.
pub(super) type Stalled = BTreeMap<u64, Stacks>;

#[derive(Debug)]
pub(super) enum Stacks {
    /// With the stop that waits for them.
    Saving(Option<StopOrder>),
    Saved,
}

fn first_process(local: &Local) -> Option<u32> {
    local.pid.filter(|_| matches!(local.phase, Phase::Launched))
}

impl ActionRunner {
    /// Answers a request for a log whose token has [`STACKS_BIT`].
    pub(super) fn stacks_requested(&self, request: &LogRequest, outbox: &Outbox) {
        let Some(pid) = self.attempts.get(&(request.token & !STACKS_BIT)).and_then(first_process) else {
            outbox.send(logs::absent(request));
            return;
        };
        let (id, out) = (request.id, outbox.logs.clone());
        tokio::spawn(async move {
            let bytes = spy::stacks(pid).await.into();
            let data = LogData { id, bytes, end: true, ..LogData::default() };
            let _ = out.send(WorkerMessage { kind: Some(Up::Log(data)) }).await;
        });
    }

    /// Starts to save the stacks that the instructions ask for, once for each attempt.
    pub fn save_stacks(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            let Instruction::SaveStacks { token } = instruction else { continue };
            let token = token.0;
            self.stalled.retain(|known, _| self.attempts.contains_key(known));
            let Some(local) = self.attempts.get(&token) else { continue };
            let Some(pid) = first_process(local).filter(|_| !self.stalled.contains_key(&token)) else {
                continue;
            };
            self.stalled.insert(token, Stacks::Saving(None));
            let key = stacks_key(local.kept.at, local.kept.number, local.kept.rank);
            let (store, internal) = (self.store.clone(), self.internal.clone());
            let saving = tokio::spawn(async move {
                let json = spy::stacks(pid).await;
                // An earlier agent may have saved them before the first signal.
                if let Err(error) = store.create_at(&key, json.into()).await {
                    tracing::warn!(token, %error, "cannot save the stacks of a stalled attempt; check store.url");
                }
            });
            tokio::spawn(async move {
                let _ = tokio::join!(timeout(HOLD_MAX, saving), sleep(HOLD_MIN));
                let _ = internal.send(Internal::StacksSaved { token });
            });
        }
    }

    /// Keeps the order until the stacks are saved, unless it has a deadline. Returns whether it is kept.
    pub(super) fn holds_for_stacks(&mut self, token: u64, order: StopOrder) -> bool {
        let Some(Stacks::Saving(held)) = self.stalled.get_mut(&token) else { return false };
        *held = order.deadline.is_none().then_some(order);
        held.is_some()
    }

    pub(super) fn stacks_saved(&mut self, token: u64) {
        if let Some(Stacks::Saving(Some(order))) = self.stalled.insert(token, Stacks::Saved) {
            self.stop(token, order, &mut Turn::default());
        }
    }
}
