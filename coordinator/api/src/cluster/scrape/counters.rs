//! What the leader counts while it leads. A new leader continues with its own counts.

use muster_metrics::{Exposition, Kind};
use muster_telemetry::metrics::Counters;

/// Writes the counters and histograms of the leader.
pub fn write_counters(all: &mut Exposition, counters: &Counters) {
    let attempts = counters.attempts();
    let help = "Ended attempts, by state and cause.";
    let mut ended = all.family(Kind::Counter, "muster_attempts_total", help);
    for ((state, cause), count) in attempts.ends() {
        ended.count(&[("state", state), ("cause", cause)], count);
    }
    let mut evictions = all.family(Kind::Counter, "muster_evictions_total", "Evicted attempts, by cause.");
    // A task that saves its progress and ends by itself is not evicted.
    for ((_, cause), count) in attempts.ends().filter(|(end, _)| end.0 == "evicted" && end.1 != "saved") {
        evictions.count(&[("cause", cause)], count);
    }
    let mut lost = all.family(Kind::Counter, "muster_lost_attempts_total", "Lost attempts, by cause.");
    for ((_, cause), count) in attempts.ends().filter(|(end, _)| end.0 == "lost") {
        lost.count(&[("cause", cause)], count);
    }
    let totals = [
        (
            "muster_failed_launches_total",
            "Attempts that a worker could not start.",
            attempts.count("failed", "launch"),
        ),
        ("muster_workers_lost_total", "How often a worker was lost.", counters.workers_lost()),
        (
            "muster_fenced_reports_total",
            "Reports with an outdated fencing token, which were rejected.",
            counters.fenced(),
        ),
    ];
    for (name, help, count) in totals {
        all.family(Kind::Counter, name, help).count(&[], count);
    }
    let histograms = [
        (
            "muster_raft_commit_seconds",
            "Time from a proposal to its commit, on the leader.",
            counters.commit(),
        ),
        (
            "muster_schedule_cycle_seconds",
            "Duration of scheduler cycles that placed a task.",
            counters.cycle(),
        ),
        (
            "muster_submit_to_start_seconds",
            "Time from the submission of a job to the first attempt of each index.",
            counters.submit_to_start(),
        ),
    ];
    for (name, help, histogram) in histograms {
        all.family(Kind::Histogram, name, help).histogram(&[], &histogram.snapshot());
    }
}
