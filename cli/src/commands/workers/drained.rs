//! `muster worker drain --wait`: waits until nothing runs on the workers, so that their machines
//! can be stopped.

use super::selection::{current, listed, named};
use muster_client::failure::Failure;
use muster_client::jobs::watch::retry_or;
use muster_client::output::plural::plural;
use muster_client::output::status::StatusLine;
use muster_client::output::visible::visible;
use muster_client::services::stuck::without_room;
use muster_client::{Client, output};
use muster_documents::{WorkerDoc, WorkerStateWord};
use muster_model::values::backoff::Backoff;
use muster_model::values::duration::Millis;
use std::time::{Duration, Instant};

/// Time between two looks at the workers.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Time between two looks at the services. It doubles from the first to the second value.
const SERVICES_EVERY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(30));

/// Waits until the workers are drained. `within`: the time limit.
///
/// # Errors
/// The time is over, another command has ended a drain, the cluster stays unreachable, or the workers have
/// the only copies of a checkpoint.
pub async fn wait(client: &mut Client, ids: &[String], within: Option<Millis>) -> Result<(), Failure> {
    let (line, begun) = (StatusLine, Instant::now());
    let mut silent_since = None;
    let mut looked = begun;
    let mut backoff = SERVICES_EVERY;
    let mut said = Vec::<String>::new();
    loop {
        match current(client).await {
            Ok(workers) => {
                silent_since = None;
                let busy = busy(ids, &workers)?;
                if busy.is_empty() {
                    return check_copies(ids, &workers);
                }
                if looked.elapsed() >= backoff.pause() {
                    let names: Vec<String> = busy.iter().map(|worker| worker.name.clone()).collect();
                    for (what, why) in without_room(client, &names).await.unwrap_or_default() {
                        if !said.contains(&what) {
                            output::talk(&visible(&format!("{what}: {why}")));
                            said.push(what);
                        }
                    }
                    for worker in busy.iter().filter(|worker| awaits_upload(worker)) {
                        let what = format!("{} has local checkpoints that are not stored yet", worker.name);
                        if !said.contains(&what) {
                            output::talk(&visible(&format!("{what}; if this lasts, check the store")));
                            said.push(what);
                        }
                    }
                    looked = Instant::now();
                    backoff.double();
                }
                if let Some(limit) = within.filter(|limit| begun.elapsed() >= Duration::from_millis(limit.0))
                {
                    return Err(still_busy(&busy, limit));
                }
                line.show(&format!("waiting for {}", tasks(&busy)));
            }
            Err(failure) => {
                silent_since.get_or_insert_with(Instant::now);
                retry_or(&mut silent_since, failure).await?;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The workers on which something may still run. A worker that is missing was removed, which only
/// an empty one can be.
fn busy<'a>(ids: &[String], workers: &'a [WorkerDoc]) -> Result<Vec<&'a WorkerDoc>, Failure> {
    let found = named(ids, workers);
    let is_back = |worker: &&&WorkerDoc| {
        worker.drain_reason.is_none() && worker.notice.is_none() && worker.state != WorkerStateWord::Lost
    };
    if let Some(worker) = found.iter().find(is_back) {
        let message = format!("the drain of {} was ended by another command", worker.name);
        return Err(Failure::new("NOT_DRAINING", message).hint("`muster events` shows by which user"));
    }
    // The tasks of a lost worker may run until their leases are over.
    let is_empty = |worker: &WorkerDoc| match worker.state {
        WorkerStateWord::Drained => true,
        WorkerStateWord::Lost => worker.leases.is_empty(),
        _ => false,
    };
    Ok(found.into_iter().filter(|worker| !is_empty(worker)).collect())
}

/// The deadline ends a drain even if local checkpoints are not stored.
fn check_copies(ids: &[String], workers: &[WorkerDoc]) -> Result<(), Failure> {
    let holders = workers.iter().filter(|worker| worker.has_last_copies == Some(true));
    let own = holders.filter(|worker| ids.contains(&worker.name) || ids.contains(&worker.id.to_string()));
    let names: Vec<String> = own.map(|worker| worker.name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let message =
        format!("the deadline is over, but local checkpoints on {} are not in the store", listed(&names));
    Err(Failure::new("TIMEOUT", message).hint(
        "no worker in service has a copy: keep the machines on, check the store, and repeat this command",
    ))
}

/// Only the upload of a local checkpoint keeps a worker without tasks draining.
fn awaits_upload(worker: &WorkerDoc) -> bool {
    worker.state == WorkerStateWord::Draining && worker.leases.is_empty()
}

/// For example `3 tasks on w1 and w2`.
fn tasks(busy: &[&WorkerDoc]) -> String {
    let count = busy.iter().map(|worker| worker.leases.len() as u64).sum();
    let names: Vec<String> = busy.iter().map(|worker| worker.name.clone()).collect();
    if busy.iter().all(|worker| awaits_upload(worker)) {
        return format!("checkpoint uploads on {}", listed(&names));
    }
    format!("{} on {}", plural(count, "task"), listed(&names))
}

fn still_busy(busy: &[&WorkerDoc], limit: Millis) -> Failure {
    let message = format!("still running after {limit}: {}", tasks(busy));
    let name = busy.first().map_or("ID", |worker| worker.name.as_str());
    Failure::new("TIMEOUT", message).hint(format!(
        "the drain continues; `muster worker show {name}` lists the tasks, and `muster worker drain {name} \
         --deadline 10m` ends them in time"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::LeaseDoc;

    fn worker(id: u64, state: &str, leases: usize) -> WorkerDoc {
        WorkerDoc {
            id,
            name: format!("w{id}"),
            state: state.into(),
            leases: vec![LeaseDoc::default(); leases],
            drain_reason: Some("new kernel".into()),
            ..WorkerDoc::default()
        }
    }

    #[test]
    fn drained_workers_are_those_on_which_nothing_can_run() {
        let workers =
            [worker(1, "drained", 0), worker(2, "draining", 2), worker(3, "lost", 1), worker(4, "lost", 0)];
        let ids = ["w1", "2", "w3", "w4", "removed"].map(str::to_owned);
        let busy = busy(&ids, &workers).unwrap();
        assert_eq!(tasks(&busy), "3 tasks on w2 and w3");
        let failure = still_busy(&busy, Millis(60_000));
        assert_eq!(failure.message, "still running after 1m: 3 tasks on w2 and w3");
    }

    #[test]
    fn drain_that_another_command_ended_is_reported() {
        let back = WorkerDoc { drain_reason: None, ..worker(1, "ready", 1) };
        let failure = busy(&["w1".to_owned()], &[back]).unwrap_err();
        assert_eq!(failure.message, "the drain of w1 was ended by another command");
    }

    #[test]
    fn drained_worker_with_the_last_copies_fails_the_wait() {
        let workers =
            [WorkerDoc { has_last_copies: Some(true), ..worker(1, "drained", 0) }, worker(2, "drained", 0)];
        assert_eq!(["w1", "w2"].map(|id| check_copies(&[id.to_owned()], &workers).is_ok()), [false, true]);
    }
}
