//! Adds the end of a worker's shim to the events of the cluster, also if nothing ran on the worker.

use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::ids::WorkerId;
use muster_node::forward::Forward;
use muster_node::membership::record::add_event;
use muster_proto::worker::Heartbeat;
use muster_state::ended_attempts;

/// The last end that the heartbeats of one session have reported, ms since 1970. They repeat it for
/// a while, because a member may fail before the event is in the log.
#[derive(Debug, Default)]
pub(crate) struct ShimEnds(u64);

impl ShimEnds {
    /// Handles a heartbeat.
    pub fn heard(&mut self, forward: &Forward, worker: WorkerId, beat: &Heartbeat) {
        if beat.shim_ended == 0 || beat.shim_ended == self.0 {
            return;
        }
        let name = forward.read(|state| state.worker(worker).map(|worker| worker.spec.name.clone()));
        let Some(name) = name else { return };
        self.0 = beat.shim_ended;
        // The same ID is recorded once, also if another session reports it again.
        let id = format!("shim-ended-{worker}-{}", beat.shim_ended);
        add_event(forward, id, Happened::new(Kind::ShimEnded, name, detail(&beat.shim_ended_jobs)));
    }
}

fn detail(jobs: &[u64]) -> String {
    if jobs.is_empty() { "no task was running".to_owned() } else { ended_attempts(jobs) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shim_end_event_counts_the_attempts_that_ended_with_it() {
        assert_eq!(detail(&[]), "no task was running");
        assert_eq!(detail(&[7]), "1 attempt of job 7 ended");
        assert_eq!(detail(&[9, 7, 7]), "3 attempts of jobs 7, 9 ended");
    }
}
