//! Shims that are killed or hang, with and without their agents.

use crate::workers::{SOON, WORKER, wait_event};
use muster_tests::cluster::pids_with;
use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

/// The shims of a worker: one, or one for each attempt without cgroups.
pub(crate) fn shims_of(cluster: &Cluster, worker: &str) -> Vec<Pid> {
    let is_shim = |pid: &Pid| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).any(|word| word == b"shim")
    };
    let of_worker = pids_with(&cluster.dir.path().join(worker).display().to_string());
    of_worker.into_iter().filter(is_shim).collect()
}

/// Sends a signal to all shims of a worker.
pub(crate) fn signal_shims(cluster: &Cluster, worker: &str, signal: Signal) {
    let shims = shims_of(cluster, worker);
    assert!(!shims.is_empty(), "{}", cluster.logs());
    shims.into_iter().for_each(|shim| kill(shim, signal).unwrap());
}

/// Waits until this attempt (from 1) of the only task runs.
pub(crate) fn wait_running(cluster: &Cluster, job: u64, attempt: usize) {
    until(&format!("attempt {attempt}"), SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        let is_running = doc["tasks"][0]["attempts"][attempt - 1]["state"] == "running";
        is_running.then_some(()).ok_or_else(|| format!("{doc}{}", cluster.logs()))
    });
}

/// A field of all attempts of the only task.
fn of_attempts<'a>(doc: &'a Value, field: &str) -> Vec<&'a str> {
    let attempts = doc["tasks"][0]["attempts"].as_array().unwrap();
    attempts.iter().filter_map(|attempt| attempt[field].as_str()).collect()
}

#[test]
fn shim_that_is_killed_is_the_cause_and_not_its_worker() {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    let text = "name: j\ntasks: {t: {run: 'test $MUSTER_ATTEMPT -gt 1 || exec sleep 600'}}\n";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    wait_running(&cluster, job, 1);
    signal_shims(&cluster, "w1", Signal::SIGKILL);

    let doc = cluster.finished(job, SOON);
    assert_eq!(of_attempts(&doc, "cause_text").first(), Some(&"the shim of w1 ended"), "{doc:#}");
    wait_event(&cluster, "the shim of worker w1 ended: 1 attempt of job 1 ended");
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    wait_event(&cluster, "the agent of worker w1 started: version ");
}

#[test]
fn shim_that_is_killed_causes_one_event_with_and_without_tasks() {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    // Without cgroups, an idle worker has no shim.
    let is_idle = !shims_of(&cluster, "w1").is_empty();
    if is_idle {
        signal_shims(&cluster, "w1", Signal::SIGKILL);
        wait_event(&cluster, "the shim of worker w1 ended: no task was running");
    }
    let text = "name: j\ntasks: {t: {run: 'test $MUSTER_ATTEMPT -gt 1 || exec sleep 600'}}\n";
    let file = cluster.file("j.yaml", text);
    let jobs = [cluster.submit(&file), cluster.submit(&file)];
    jobs.iter().for_each(|job| wait_running(&cluster, *job, 1));
    signal_shims(&cluster, "w1", Signal::SIGKILL);
    wait_event(&cluster, "the shim of worker w1 ended: 2 attempts of jobs 1, 2 ended");
    jobs.iter().for_each(|job| drop(cluster.finished(*job, SOON)));
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    wait_event(&cluster, "the agent of worker w1 started: version ");
    let events = cluster.cli.run(&["events"]).ok();
    assert_eq!(events.matches("the shim of worker w1 ended").count(), 1 + usize::from(is_idle), "{events}");
}

#[test]
fn crash_of_agent_and_shim_loses_the_attempt_and_fails_no_task() {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    let text = "name: j\ntasks: {t: {run: 'exec sleep 600'}}\n";
    let job = cluster.submit(&cluster.file("j.yaml", text));
    for attempt in 1..=3 {
        wait_running(&cluster, job, attempt);
        cluster.kill_agent("w1");
        signal_shims(&cluster, "w1", Signal::SIGKILL);
        cluster.start_worker("w1");
    }
    // Three lost attempts without progress hold the task, which an operator can release.
    let doc = until("a held job", SOON, || {
        let doc = cluster.cli.json(&["show", &job.to_string()])?;
        if doc["state"] == "held" { Ok(doc) } else { Err(format!("{doc}{}", cluster.logs())) }
    });
    assert_eq!(of_attempts(&doc, "state"), ["lost"; 3], "{doc:#}");
    assert_eq!(of_attempts(&doc, "cause_text"), ["the shim of w1 ended"; 3], "{doc:#}");
}

/// Kills the first attempt of a job while its agent cannot report that, and then the agent. With
/// `is_crash`, the shims are killed too. Returns the job after the next agent has started.
fn killed_without_an_agent(is_crash: bool) -> Value {
    let mut cluster = Cluster::start(1, 1, &WORKER);
    let file = cluster.dir.path().join("pid");
    let text = format!(
        "name: j\ntasks: {{t: {{run: 'test $MUSTER_ATTEMPT -gt 1 || {{ echo $$ >{0}.part && mv {0}.part {0}; \
         exec sleep 600; }}'}}}}\n",
        file.display()
    );
    let job = cluster.submit(&cluster.file("j.yaml", &text));
    let pid = until("the task", SOON, || {
        std::fs::read_to_string(&file).map_err(|error| format!("{error}{}", cluster.logs()))
    });
    // The agent ends before it can report the end of the task.
    muster_tests::freeze(cluster.agent("w1"));
    kill(Pid::from_raw(pid.trim().parse().unwrap()), Signal::SIGKILL).unwrap();
    cluster.kill_agent("w1");
    if is_crash {
        signal_shims(&cluster, "w1", Signal::SIGKILL);
    }
    cluster.start_worker("w1");
    cluster.finished(job, SOON)
}

#[test]
fn crash_of_agent_shim_and_task_loses_the_attempt_and_fails_no_task() {
    let doc = killed_without_an_agent(true);
    assert_eq!(of_attempts(&doc, "state"), ["lost", "succeeded"], "{doc:#}");
}

#[test]
fn task_that_is_killed_without_an_agent_has_failed() {
    let doc = killed_without_an_agent(false);
    assert_eq!(of_attempts(&doc, "state"), ["failed"], "{doc:#}");
    assert!(of_attempts(&doc, "cause_text")[0].starts_with("ended by signal 9"), "{doc:#}");
}

#[test]
fn log_of_an_attempt_whose_shim_was_killed_is_complete() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let text =
        "name: j\ntasks: {t: {run: 'test $MUSTER_ATTEMPT -gt 1 || { echo last words; exec sleep 600; }'}}\n";
    let job = cluster.submit(&cluster.file("j.yaml", text)).to_string();
    until("the output", SOON, || {
        let read = cluster.cli.run(&["logs", &job]).stdout;
        if read.contains("last words") { Ok(()) } else { Err(read) }
    });
    signal_shims(&cluster, "w1", Signal::SIGKILL);
    let _ = cluster.finished(job.parse().unwrap(), SOON);
    assert_eq!(cluster.cli.run(&["logs", &job, "--attempt", "1"]).ok(), "last words\n");
}

#[test]
fn shim_that_hangs_is_reported_and_gets_no_tasks_until_it_answers() {
    let cluster = Cluster::start(1, 1, &WORKER);
    let first = cluster.submit(&cluster.file("a.yaml", "name: a\ntasks: {t: {run: 'exec sleep 600'}}\n"));
    wait_running(&cluster, first, 1);
    signal_shims(&cluster, "w1", Signal::SIGSTOP);
    wait_event(&cluster, "the shim of worker w1 does not answer, so the worker gets no tasks");
    let workers = cluster.cli.run(&["workers"]).ok();
    assert!(workers.contains("shim hangs"), "{workers}");
    let checked = cluster.cli.run(&["cluster", "check"]);
    assert!(checked.stderr.contains("the shim of worker w1 does not answer"), "{checked:?}");

    let second = cluster.submit(&cluster.file("b.yaml", "name: b\ntasks: {t: {run: 'true'}}\n"));
    let explained = cluster.cli.run(&["explain", &second.to_string()]).ok();
    assert!(explained.contains("the shim of the worker does not answer"), "{explained}");

    signal_shims(&cluster, "w1", Signal::SIGCONT);
    assert_eq!(cluster.finished(second, SOON)["state"], "succeeded");
    wait_event(&cluster, "the shim of worker w1 answers again");
}
