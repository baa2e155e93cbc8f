//! The result of a replay of a backup, as a table and as JSON.

use crate::schedule::workload::{Job, Record};
use muster_bench::percentile;
use serde::Serialize;
use std::fmt::Write;

#[derive(Debug, Serialize)]
pub struct Document {
    /// Number of replayed indices. A rerun counts again.
    pub runs: usize,
    pub gpus: u64,
    /// What happened, the replay with the cluster's settings, and that with the other policy.
    pub rows: [Row; 3],
    /// The third row minus the second.
    pub difference: Row,
    /// Indices that are left out, because their run time is unknown.
    pub never_placed: u64,
    pub deleted_jobs: u64,
    /// Runs that are left out, because they cannot start with the workers and quotas in the backup.
    pub not_fitting: usize,
    /// Real interruptions whose lost work is unknown, and counts as 0.
    pub unknown_losses: u64,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub name: String,
    /// Time from when a run could start to its first placement.
    pub mean_wait_s: f64,
    pub p95_wait_s: f64,
    /// Time from when a run could start to its end.
    pub mean_completion_s: f64,
    /// Time from the first run to the last end.
    pub makespan_s: f64,
    /// Part of the GPU time of the makespan in which attempts had the GPUs.
    pub gpu_use_pct: f64,
    pub lost_gpu_s: f64,
    pub preemptions: i64,
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

impl Row {
    /// `records` has the order of `jobs`, and is not empty.
    pub fn of(name: &str, jobs: &[Job], records: &[Record], gpus: u64) -> Self {
        let wait = |record: &Record| record.wait_ms.unwrap_or_default();
        let completion = |record: &Record| record.completion_ms.unwrap_or_default();
        let mut waits: Vec<f64> = records.iter().map(wait).map(seconds).collect();
        waits.sort_by(f64::total_cmp);
        let ends = jobs.iter().zip(records).map(|(job, record)| job.arrival_ms + completion(record));
        let makespan_s = seconds(ends.max().unwrap_or_default());
        let held_s = seconds(records.iter().map(|record| record.held_gpu_ms).sum());
        let count = records.len() as f64;
        Self {
            name: name.to_owned(),
            mean_wait_s: waits.iter().sum::<f64>() / count,
            p95_wait_s: percentile(&waits, 95),
            mean_completion_s: seconds(records.iter().map(completion).sum()) / count,
            makespan_s,
            gpu_use_pct: 100.0 * held_s / (gpus as f64 * makespan_s).max(0.001),
            lost_gpu_s: seconds(records.iter().map(|record| record.lost_gpu_ms).sum()),
            preemptions: records.iter().map(|record| i64::from(record.preemptions)).sum(),
        }
    }

    pub fn minus(&self, other: &Self) -> Self {
        Self {
            name: "difference of the replays".to_owned(),
            mean_wait_s: self.mean_wait_s - other.mean_wait_s,
            p95_wait_s: self.p95_wait_s - other.p95_wait_s,
            mean_completion_s: self.mean_completion_s - other.mean_completion_s,
            makespan_s: self.makespan_s - other.makespan_s,
            gpu_use_pct: self.gpu_use_pct - other.gpu_use_pct,
            lost_gpu_s: self.lost_gpu_s - other.lost_gpu_s,
            preemptions: self.preemptions - other.preemptions,
        }
    }
}

impl Document {
    pub fn table(&self) -> String {
        let rows = || self.rows.iter().chain([&self.difference]);
        let width = rows().map(|row| row.name.len()).max().unwrap_or_default();
        let mut out = format!("runs: {}, GPUs: {}\n\n{}", self.runs, self.gpus, " ".repeat(width));
        for heading in
            ["WAIT s", "WAIT p95 s", "COMPLETION s", "MAKESPAN s", "GPU USE %", "LOST GPU-s", "PREEMPTIONS"]
        {
            let _ = write!(out, " {heading:>12}");
        }
        for row in rows() {
            let _ = write!(out, "\n{:width$}", row.name);
            let Row {
                mean_wait_s, p95_wait_s, mean_completion_s, makespan_s, gpu_use_pct, lost_gpu_s, ..
            } = row;
            for figure in [mean_wait_s, p95_wait_s, mean_completion_s, makespan_s, gpu_use_pct, lost_gpu_s] {
                let _ = write!(out, " {figure:>12.1}");
            }
            let _ = write!(out, " {:>12}", row.preemptions);
        }
        out.push('\n');
        for (count, what) in [
            (self.never_placed, "left out, indices that never ran"),
            (self.deleted_jobs, "left out, jobs that the cluster had deleted"),
            (self.not_fitting as u64, "left out, runs that do not fit the workers and quotas in the backup"),
            (self.unknown_losses, "recorded interruptions after a checkpoint, whose loss counts as 0"),
        ] {
            if count > 0 {
                let _ = writeln!(out, "note: {what}: {count}");
            }
        }
        out
    }
}
