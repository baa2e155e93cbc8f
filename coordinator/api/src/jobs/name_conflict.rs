//! Two machines with the name of one worker. Each would replace the session of the other without
//! end, so the second one is rejected while the first one is there. The tasks of the first one
//! continue without its agent, so it is also rejected until their leases are over.
//!
//! A restart is no conflict: the same incarnation registers again, or the previous one is gone.

use crate::workers::heartbeats::LastHeard;
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::ids::WorkerId;
use muster_model::workers::worker::{Incarnation, Worker, WorkerState};
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::leader::heartbeats::Heard;
use muster_node::membership::record::add_event;
use muster_scheduler::Silence;
use muster_state::State;

/// Detects conflicts of names. Cloning it is cheap.
#[derive(Clone)]
pub struct Names {
    pub forward: Forward,
    pub last_heard: LastHeard,
}

impl Names {
    /// Checks that no other machine is connected as the worker `name`. `boot` is the boot ID of the
    /// calling machine, or empty if it has none. `incarnation` is `None` when it joins. `ended` are
    /// incarnations that ended with earlier boots of the calling machine.
    ///
    /// # Errors
    /// [`ApiError::NameTaken`] or [`ApiError::NameHasTasks`].
    pub async fn check(
        &self,
        name: &str,
        boot: &str,
        incarnation: Option<&Incarnation>,
        ended: &[Incarnation],
    ) -> Result<(), ApiError> {
        let found = self.find(name, boot, incarnation, ended).await;
        if let Err(ApiError::NameTaken { machine, .. } | ApiError::NameHasTasks { machine, .. }) = &found {
            let event = Happened::new(Kind::WorkerRejected, name, format!("the name belongs to {machine}"));
            // The rejected machine tries again and again.
            add_event(&self.forward, format!("rejected-{name}-{boot}"), event);
        }
        found
    }

    async fn find(
        &self,
        name: &str,
        boot: &str,
        incarnation: Option<&Incarnation>,
        ended: &[Incarnation],
    ) -> Result<(), ApiError> {
        let found = self.forward.read(|state| {
            let other = |worker: &&Worker| Some(&worker.incarnation) != incarnation;
            let worker = state.worker_named(name).filter(other)?;
            let is_elsewhere =
                is_elsewhere(worker, boot, incarnation) && !ended.contains(&worker.incarnation);
            let tasks = if is_elsewhere { live_on(state, worker.id) } else { 0 };
            Some((worker.id, worker.incarnation.clone(), machine(worker), worker.state, tasks))
        });
        let Some((id, registered, machine, worker_state, tasks)) = found.filter(|_| !boot.is_empty()) else {
            return Ok(());
        };
        // Also of a lost worker, because its leases can be longer than its own.
        if tasks > 0 {
            return Err(ApiError::NameHasTasks { worker: name.to_owned(), machine, tasks });
        }
        if worker_state == WorkerState::Lost {
            return Ok(());
        }
        match self.last_heard.of(id).await {
            Some(heard) if heard.incarnation == registered && is_there(&heard, boot) => {
                Err(ApiError::NameTaken { worker: name.to_owned(), machine, seconds: heard.age.as_secs() })
            }
            _ => Ok(()),
        }
    }
}

/// Whether the registered worker is another machine than the calling one. A machine joins only with a
/// new data directory, so its boot ID decides then.
fn is_elsewhere(worker: &Worker, boot: &str, incarnation: Option<&Incarnation>) -> bool {
    match incarnation {
        Some(incarnation) => worker.spec.has_moved(&worker.incarnation, incarnation),
        None => worker.incarnation.boot() != boot,
    }
}

/// Number of attempts on the worker whose leases are open.
fn live_on(state: &State, worker: WorkerId) -> usize {
    let live = state.tokens_of(worker).into_iter().filter_map(|token| state.attempt(token));
    live.filter(|attempt| attempt.lives_on(worker)).count()
}

/// Host name and address, because cloned machines often have the same host name.
fn machine(worker: &Worker) -> String {
    let spec = &worker.spec;
    match spec.address.as_str() {
        "" => spec.host.clone(),
        address => format!("{} ({address})", spec.host),
    }
}

/// Whether the registered worker still runs, as seen by a machine with this boot ID. The end of an
/// agent closes its session at once. But a session also closes for a moment when a member dies, so
/// only the same machine can conclude from it that the agent has ended.
fn is_there(heard: &Heard, boot: &str) -> bool {
    let has_ended = !heard.connected && heard.incarnation.boot() == boot;
    let age_ms = u64::try_from(heard.age.as_millis()).unwrap_or(u64::MAX);
    !has_ended && Silence::after(age_ms) < Silence::Silent
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn name_conflict_ends_with_the_agent_or_after_three_heartbeats() {
        let heard = |connected, seconds| Heard {
            incarnation: Incarnation("0a-1b-00000000000000aa".to_owned()),
            age: Duration::from_secs(seconds),
            connected,
            certificate: None,
        };
        for (heard, boot, expected) in [
            (heard(true, 1), "0a-1b", true),
            (heard(true, 1), "other", true),
            (heard(true, 7), "other", false),
            (heard(false, 1), "other", true),
            (heard(false, 1), "0a-1b", false),
        ] {
            assert_eq!(is_there(&heard, boot), expected, "{heard:?} {boot}");
        }
    }
}
