//! Finished tasks whose results are still on a worker. Their number is the only sign of a store
//! that cannot be reached, and these tasks run again if the worker goes away.

use muster_client::Client;
use muster_client::output::plural::plural;
use muster_documents::WorkerDoc;
use muster_model::values::duration::Millis;
use muster_proto::api::GetRequest;

/// Number of finished tasks whose results the worker is storing.
#[must_use]
pub fn count(worker: &WorkerDoc) -> u64 {
    worker.leases.iter().filter(|lease| lease.state == "storing").count() as u64
}

/// As [`count`], for the worker with this name or number. 0 if it is unknown: the change that
/// follows reports why.
pub async fn on(client: &mut Client, id: &str) -> u64 {
    let ask = GetRequest { id: id.to_owned() };
    let found = client.document::<WorkerDoc>(async |api| api.get_worker(ask.clone()).await).await;
    found.map_or(0, |(_, worker)| count(&worker))
}

/// `the results of 3 finished tasks`.
#[must_use]
pub fn results(count: u64) -> String {
    format!("the results of {}", plural(count, "finished task"))
}

/// The warning for a drain. `None` if everything is stored.
#[must_use]
pub fn warning(count: u64, worker: &str, deadline: Option<Millis>) -> Option<String> {
    let then = match deadline {
        Some(deadline) => format!("a task whose results are not stored after {deadline} runs again"),
        None => format!("wait until `muster worker show {worker}` shows `drained` before you stop it"),
    };
    (count > 0).then(|| format!("warning: {} are not stored yet; {then}", results(count)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::LeaseDoc;

    #[test]
    fn unstored_results_are_counted_and_named_in_the_warning() {
        let lease = |state: &str| LeaseDoc { state: state.into(), ..LeaseDoc::default() };
        let leases = vec![lease("storing"), lease("running"), lease("storing")];
        assert_eq!(count(&WorkerDoc { leases, ..WorkerDoc::default() }), 2);
        assert_eq!(warning(0, "w2", None), None);
        assert_eq!(
            warning(1, "w2", Some(Millis(20_000))).as_deref(),
            Some(
                "warning: the results of 1 finished task are not stored yet; a task whose results are not \
                 stored after 20s runs again"
            )
        );
        assert_eq!(
            warning(2, "w2", None).as_deref(),
            Some(
                "warning: the results of 2 finished tasks are not stored yet; wait until `muster worker show \
                 w2` shows `drained` before you stop it"
            )
        );
    }
}
