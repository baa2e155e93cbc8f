//! Sends a user's signal, and waits until the workers confirm it. The leader sends it only once, so a
//! disconnect or an election can lose it.

use crate::service::Service;
use muster_model::command::{Command, Request, Target};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::job_change::JobChange;
use muster_model::reply::Reply;
use muster_model::workers::worker::WorkerState;
use muster_node::error::ApiError;
use muster_node::sessions::delivered::KEPT;
use muster_proto::member::{DeliveredRequest, DeliveredSignal};
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Time in which workers have to confirm a signal.
const CONFIRM_WITHIN: Duration = Duration::from_secs(3);
/// Time limit for the answer of another member.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
const LOOK_EVERY: Duration = Duration::from_millis(25);

impl Service {
    pub(super) async fn send_signal(
        &self,
        request: Request,
        target: Target,
        signal: i32,
        change: JobChange,
    ) -> Result<Reply, ApiError> {
        let began = Instant::now();
        let (mut awaited, age) = self.forward.read(|state| {
            // A repeated request sends nothing, so the confirmations of the first one count.
            let job = state.job(target.job).filter(|_| state.answer_to(&request).is_some());
            let first = job.and_then(|job| job.notes.iter().rfind(|note| note.verb == change.verb()));
            let age = first.map(|note| Duration::from_millis(wall_ms().abs_diff(note.at.wall.0)));
            (receivers(state, &target), age)
        });
        let reply =
            self.forward.one(Command::ChangeJob { request, target, change: Box::new(change) }).await?;
        if age.is_some_and(|age| age > KEPT) {
            return Ok(reply);
        }
        let sent = Instant::now();
        while let Some(&(worker, _)) = awaited.first() {
            if sent.elapsed() > CONFIRM_WITHIN {
                let name = self.forward.read(|state| state.worker(worker).map(|it| it.spec.name.clone()));
                let worker = name.unwrap_or_else(|| worker.to_string());
                let hint = format!("check the task and `muster worker show {worker}`, then send it again");
                return Err(ApiError::SignalUnconfirmed { worker, missing: awaited.len(), hint });
            }
            tokio::time::sleep(LOOK_EVERY).await;
            // The window ends when the other member gets the call.
            let within = if age.is_some() { KEPT } else { began.elapsed() + LOOK_EVERY };
            for it in self.delivered(signal, within).await {
                awaited.remove(&(WorkerId(it.worker), Token(it.token)));
            }
            self.forward.read(|state| awaited.retain(|(worker, token)| may_run(state, *worker, *token)));
        }
        Ok(reply)
    }

    /// The confirmations that any member has received within this time.
    async fn delivered(&self, signal: i32, within: Duration) -> Vec<DeliveredSignal> {
        let asked = DeliveredRequest { signal, within_ms: within.as_millis().try_into().unwrap_or(u64::MAX) };
        let members = self.forward.node().status().borrow().members.clone();
        let mut calls = Vec::new();
        for member in members.iter().filter(|member| member.id != self.forward.member()) {
            let Ok(mut peer) = self.forward.peers().at(&member.address) else { continue };
            calls.push(async move { tokio::time::timeout(ANSWER_WITHIN, peer.delivered(asked)).await });
        }
        let mut all = self.sessions.delivered().recent(asked).signals;
        let replies = futures::future::join_all(calls).await;
        all.extend(replies.into_iter().flatten().flatten().flat_map(|reply| reply.into_inner().signals));
        all
    }
}

/// The running ranks of the target.
fn receivers(state: &State, target: &Target) -> BTreeSet<(WorkerId, Token)> {
    state
        .live_of_job(target.job)
        .filter(|attempt| attempt.started.is_some() && !attempt.is_storing())
        .filter(|attempt| target.task.is_none_or(|task| task == attempt.at.task))
        .filter(|attempt| target.index.is_none_or(|index| index == attempt.at.index))
        .flat_map(|attempt| attempt.seats.iter().map(move |seat| (seat.worker, attempt.token)))
        .collect()
}

/// A rank whose worker has reported its end needs no signal.
fn may_run(state: &State, worker: WorkerId, token: Token) -> bool {
    state.attempt(token).is_some_and(|attempt| attempt.lives_on(worker) && !attempt.is_storing())
        || state.worker(worker).is_some_and(|worker| worker.state == WorkerState::Lost)
}
