//! `muster bench replay --from-backup FILE`: the work of a real cluster under another policy.
//!
//! Code map: `policy` the changes of `--policy` · `document` table and JSON. The virtual cluster is that of
//! `schedule`. A backup is a copy of a database that only members can read, so `muster` extracts the work.

mod document;
mod policy;

pub use policy::Change;

use crate::schedule::cluster::Cluster;
use crate::schedule::workload::{Job, Record, Saves, Setup};
use anyhow::{Context, Result, ensure};
use document::{Document, Row};
use muster_model::jobs::job_spec::{StopSpec, TaskCommon, TriggerRule};
use muster_model::queues::queue::QueueSetting;
use muster_model::time::Wall;
use muster_scheduler::past::{Recording, Run};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

/// A replay ends when it has taken this many times as long as all runs one after the other.
const PATIENCE: u64 = 100;

/// Reads a backup with the `muster` beside this program, or with that on `PATH`. The backup is unpacked
/// below `scratch`.
///
/// # Errors
/// There is no `muster`, or it cannot read the file.
pub fn read(file: &Path, scratch: &Path) -> Result<Recording> {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("muster"));
    let program = beside.filter(|path| path.is_file()).unwrap_or_else(|| "muster".into());
    let output = Command::new(&program)
        .args(["cluster", "restore", "--print-history", "--"])
        .arg(file)
        .env("TMPDIR", scratch)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}; copy `muster` beside this program", program.display()))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", error.trim().trim_start_matches("error: "));
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("cannot read the output of {}; use the same version", program.display()))
}

/// Compares what happened with a replay under the cluster's settings and one with `changes`.
///
/// # Errors
/// Nothing can be replayed, a change is invalid, or a replay does not end.
pub fn compare(recording: Recording, changes: &[Change]) -> Result<Document> {
    let Recording { workers, mut queues, mut runs, never_placed, deleted_jobs } = recording;
    ensure!(!runs.is_empty(), "the backup has no task that ran; use a backup of a cluster with work");
    // These settings reject submissions, and all recorded ones were accepted.
    for (_, settings) in &mut queues {
        settings.retain(|setting| {
            use QueueSetting::{Create, MaxGrace, MaxTime, Priorities, Require, Submitters, UserJobs};
            !matches!(
                setting,
                Create(_)
                    | Priorities(_)
                    | Submitters(_)
                    | UserJobs(_)
                    | MaxTime(_)
                    | MaxGrace(_)
                    | Require(_)
            )
        });
    }
    let setup = Setup { workers, queues, ..Setup::default() };
    let (recorded, mut fitting) = (runs.len(), BTreeMap::new());
    runs.retain(|run| {
        let kind = (run.queue.clone(), run.common.resources.clone(), run.common.constraints.clone());
        *fitting.entry((kind, run.common.gang.clone())).or_insert_with(|| fits(&setup, run))
    });
    runs.sort_by_key(|run| run.ready);
    let begin = runs.first().context("no recorded task fits the workers and queues in the backup")?.ready;
    let jobs: Vec<Job> = runs.iter().map(|run| job(run, begin)).collect();
    let (mut other, mut changed) = (setup.clone(), jobs.clone());
    for change in changes {
        change.apply(&mut other, &mut changed)?;
    }
    let gpus = setup.workers.iter().map(|worker| worker.devices.len() as u64).sum();
    let name = changes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let real: Vec<Record> = runs.iter().map(record).collect();
    let rows = [
        Row::of("recorded", &jobs, &real, gpus),
        Row::of("replay: own settings", &jobs, &replay(setup, &jobs)?, gpus),
        Row::of(&format!("replay: {name}"), &jobs, &replay(other, &changed)?, gpus),
    ];
    Ok(Document {
        runs: runs.len(),
        gpus,
        difference: rows[2].minus(&rows[1]),
        rows,
        never_placed,
        deleted_jobs,
        not_fitting: recorded - runs.len(),
        unknown_losses: runs.iter().map(|run| u64::from(run.unknown_losses)).sum(),
    })
}

/// Whether the run starts if it is alone in the cluster.
fn fits(setup: &Setup, run: &Run) -> bool {
    let alone = Job { work_ms: 1, ..job(run, run.ready) };
    replay(setup.clone(), &[alone]).is_ok()
}

fn job(run: &Run, begin: Wall) -> Job {
    // The attempts of a run can be longer together than the limit of each one.
    let timeout_ms = run.common.timeout_ms.map(|limit| limit.max(run.work_ms + 1));
    let every_ms = run.common.checkpoint.as_ref().and_then(|checkpoint| checkpoint.every_ms);
    Job {
        name: run.name.clone(),
        queue: run.queue.clone(),
        user: run.user.clone(),
        priority: run.priority,
        common: TaskCommon { rule: TriggerRule::default(), timeout_ms, deadline: None, ..run.common.clone() },
        saves: match every_ms {
            // It has a signal for requests to save, and gets that before a stop.
            Some(ms) if run.common.stop.signal != StopSpec::default().signal => Saves::AtStop(ms),
            Some(ms) => Saves::Every(ms),
            None if run.has_saved => Saves::AtStop(1),
            None => Saves::Never,
        },
        ..Job::new(run.ready.0.abs_diff(begin.0), 0, run.work_ms.max(1))
    }
}

/// What really happened to a run.
fn record(run: &Run) -> Record {
    Record {
        wait_ms: Some(run.placed.0.abs_diff(run.ready.0)),
        completion_ms: Some(run.ended.0.abs_diff(run.ready.0)),
        lost_gpu_ms: run.lost_gpu_ms,
        held_gpu_ms: run.held_gpu_ms,
        preemptions: run.preemptions,
        ..Record::default()
    }
}

fn replay(setup: Setup, jobs: &[Job]) -> Result<Vec<Record>> {
    let work_ms: u64 = jobs.iter().map(|job| job.work_ms).sum();
    let last_ms = jobs.iter().map(|job| job.arrival_ms).max().unwrap_or_default();
    let limit_ms = last_ms.saturating_add(work_ms.saturating_mul(PATIENCE));
    let mut cluster = Cluster::new(setup, jobs.to_vec())?;
    cluster.run_until(|now, _| now > limit_ms)?;
    let open = cluster.records.iter().filter(|record| record.completion_ms.is_none()).count();
    ensure!(open == 0, "{open} of {} runs never end in the replay; choose another policy", jobs.len());
    Ok(cluster.records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::workload::worker;
    use muster_model::queues::queue::ALL_QUEUES;

    /// One GPU, without preemption. A run of 100 s has it when one of 10 s with a higher priority arrives.
    fn recording() -> Recording {
        let run = |priority, gpus, [ready, placed, ended]: [i64; 3]| Run {
            name: "job".to_owned(),
            queue: "default".to_owned(),
            user: "ann".to_owned(),
            priority,
            common: Job::new(0, gpus, 0).common,
            ready: Wall(ready * 1_000),
            placed: Wall(placed * 1_000),
            ended: Wall(ended * 1_000),
            work_ms: ended.abs_diff(placed) * 1_000,
            held_gpu_ms: ended.abs_diff(placed) * 1_000,
            ..Run::default()
        };
        Recording {
            workers: vec![worker("w", "T4", 1)],
            queues: vec![(ALL_QUEUES.to_owned(), vec![QueueSetting::Preemption(Some(false))])],
            runs: vec![
                run(90, 1, [1_050, 1_100, 1_110]),
                run(50, 1, [1_000, 1_000, 1_100]),
                run(50, 8, [0, 0, 9]),
            ],
            ..Recording::default()
        }
    }

    fn compared(policy: &str) -> Result<Document> {
        let changes: Result<Vec<Change>, String> = policy.split(',').map(str::parse).collect();
        compare(recording(), &changes.map_err(anyhow::Error::msg)?)
    }

    #[test]
    fn own_past_has_settings_of_all_releases() {
        let settings = vec![QueueSetting::PreemptionAuto, QueueSetting::MaxTime(Some(1))];
        let written = Recording { queues: vec![(ALL_QUEUES.to_owned(), settings)], ..recording() };
        let read: Recording = serde_json::from_str(&serde_json::to_string(&written).unwrap()).unwrap();
        assert_eq!(read, written);
        assert_eq!(compare(read, &[]).expect("a replay").runs, 2);
    }

    #[test]
    fn own_past_with_preemption_has_shorter_waits_and_loses_work() {
        let document = compared("preemption=on").expect("a replay");
        assert_eq!((document.runs, document.not_fitting), (2, 1));
        let figures = |row: &Row| (row.mean_wait_s, row.makespan_s, row.lost_gpu_s, row.preemptions);
        let [real, own, other] = document.rows.each_ref().map(figures);
        assert_eq!((real, own), ((25.0, 110.0, 0.0, 0), (25.0, 110.0, 0.0, 0)));
        assert_eq!(other, (0.0, 160.0, 50.0, 1));
        assert_eq!(figures(&document.difference), (-25.0, 50.0, 50.0, 1));
        let table = document.table();
        assert!(table.contains("replay: preemption=on") && table.contains("-25.0"), "{table}");
    }

    #[test]
    fn own_past_in_order_of_arrival_ignores_priorities() {
        let document = compared("fifo,preemption=on").expect("a replay");
        assert_eq!((document.rows[2].mean_wait_s, document.rows[2].preemptions), (25.0, 0));
    }

    #[test]
    fn own_past_refuses_unknown_policies_and_queues() {
        for (policy, part) in
            [("random", "fifo"), ("weight:default=0", "1 to 1000"), ("weight:lab=2", "its queues: default")]
        {
            let error = compared(policy).expect_err(policy).to_string();
            assert!(error.contains(part), "{error}");
        }
        let known = compared("weight:default=2,least_attained").expect("a replay");
        assert_eq!(known.rows[2].name, "replay: weight:default=2,least_attained");
        assert_eq!(compared("least_remaining").expect("a replay").rows[2].name, "replay: least_remaining");
        assert!(compare(Recording::default(), &[]).is_err());
    }
}
