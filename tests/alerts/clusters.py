#!/usr/bin/env python3
"""Tests every alert rule with a healthy cluster, with two clusters, and with all members down.

    tests/alerts/clusters.py PROMTOOL

The series of all cases come from one table, which must have every metric that a rule uses. The files
`*.test.yaml` test limits, delays and texts of single rules.
"""

import json
import pathlib
import re
import subprocess
import sys
import tempfile

RULES = pathlib.Path(__file__).resolve().parents[2] / "ansible/roles/monitoring/files/alerts.yaml"
# Longer than the delay of each rule except those of NO_BACKUP and SLOW_REPAIR, which can only be pending.
MINUTES = 70
# The minute in which the members of a cluster stop.
DOWN_AT = 10
NO_BACKUP = "MusterWithoutBackup"
SLOW_REPAIR = "MusterRepairSlow"
BACKUP = "muster_last_backup_timestamp_seconds"
DAY = 86400

# Metric, labels, and values when healthy and with the fault: a constant, or "+N" for N more each minute.
MEMBER = [
    ("muster_raft_leader", "", 1, 0),
    ("muster_raft_voters", "", 3, 3),
    ("muster_raft_last_applied", "", "+1000", "+1"),
    ("muster_accepting_jobs", "", 1, 0),
    ("muster_disk_free_bytes", "", 50e9, 5e9),
    ("muster_disk_size_bytes", "", 100e9, 100e9),
    ("muster_store_up", "", 1, 0),
    ("muster_store_fills", "", 0, 1),
    ("muster_store_errors_total", 'error="denied"', 3, "+2"),
    ("muster_store_seconds_sum", 'operation="look"', "+1", "+20"),
    ("muster_store_seconds_count", 'operation="look"', "+10", "+10"),
    ("muster_workers", 'pool="h100", state="ready"', 4, 4),
    ("muster_workers", 'pool="h100", state="lost"', 0, 1),
    ("muster_workers", 'pool="h100", state="paused"', 0, 1),
    ("muster_workers", 'pool="h100", state="disk_full"', 0, 1),
    ("muster_workers", 'pool="h100", state="shim_hangs"', 0, 1),
    ("muster_worker_failed_attempts_total", 'worker="w1"', 0, 0),
    ("muster_worker_last_heard_seconds", 'worker="w1"', 1, "+60"),
    ("muster_workers_lost_total", "", 9, "+1"),
    ("muster_worker_disk_free_bytes", 'worker="w1"', 80e9, 1e9),
    ("muster_attempts_total", 'state="failed"', "+1", "+30"),
    ("muster_attempts_total", 'state="succeeded"', "+20", "+10"),
    ("muster_lost_attempts_total", 'cause="worker"', 7, "+1"),
    ("muster_runs_missed_total", 'name="daily", result="refused"', 2, "+1"),
    ("muster_attempts_stalled", "", 0, 1),
    ("muster_attempt_starting_seconds", 'worker="w1"', 300, "+60"),
    ("muster_tasks_waiting_for_server", 'server="hub"', 0, 3),
    ("muster_spare_gpus", 'worker="w1", job_id="7"', 0, 8),
    ("muster_mlflow_down", "", 0, 1),
    ("muster_mlflow_runs_waiting", "", 5, 500),
    ("muster_worker_drained_by_fault", 'worker="w1", source="check"', 0, 1),
    ("muster_checkpoint_unstored_seconds", 'job_id="7"', 120, "+60"),
    ("muster_service_captures_lost", 'namespace="default", service="web"', 18, "+1"),
    ("muster_workers_needing_repair", 'pool="h100"', 0, 1),
    ("muster_workers_repairing", 'pool="h100"', 0, 1),
    ("muster_job_records_waiting", "", 0, "+10"),
    ("muster_failed_launches_total", "", 20, "+1"),
    ("muster_gpus", 'state="useful"', 30, 30),
    ("muster_gpus", 'state="unhealthy"', 0, 1),
    ("muster_queue_wait_seconds", 'queue="default"', 60, 1000),
    ("muster_pool_provider_up", 'pool="h100"', 1, 0),
    ("muster_tls_not_after_seconds", "", 100 * DAY, DAY),
    ("muster_worker_tls_not_after_seconds", 'worker="w1"', 100 * DAY, DAY),
    (BACKUP, "", 0, -2 * DAY),
    ("muster_requests_total", 'call="Submit", code="Ok"', "+100", "+100"),
    ("muster_requests_total", 'call="Submit", code="Unavailable"', 20, "+20"),
    ("muster_request_seconds_bucket", 'call="Submit", le="1.0"', "+100", "+10"),
    ("muster_request_seconds_bucket", 'call="Submit", le="30.0"', "+100", "+100"),
    ("muster_request_seconds_bucket", 'call="Submit", le="+Inf"', "+100", "+100"),
    ("muster_loop_panics_total", 'loop="schedules"', 2, "+1"),
    ("process_start_time_seconds", "", 1.8e9, "+60"),
    ("process_open_fds", "", 60, 1000),
    ("process_max_fds", "", 1024, 1024),
    ("process_resident_memory_bytes", "", 5e8, 5e9),
]
WORKER = [
    ("muster_worker_connected", "", 1, 0),
    ("muster_shim_up", "", 1, 0),
    ("muster_unsent_logs", "", 0, 2),
    ("muster_results_given_up_total", "", 2, "+1"),
    ("muster_cache_requests_total", 'result="miss"', "+1", "+9"),
    ("muster_cache_requests_total", 'result="hit"', "+9", "+1"),
    ("muster_cache_bytes", "", 19e9, 19e9),
    ("muster_cache_max_bytes", "", 20e9, 20e9),
]


def values(value: float | str, minutes: int = MINUTES) -> str:
    return f"0{value}x{minutes}" if isinstance(value, str) else f"{value:.0f}x{minutes}"


def series(metric: str, job: str, instance: str, labels: str, samples: str) -> dict:
    return {"series": f'{metric}{{job="{job}", instance="{instance}", {labels}}}', "values": samples}


def cluster(job: str, state: str) -> list[dict]:
    """The series of a cluster that is `healthy`, `faulty`, `down` or `without backup`."""

    def until_down(value: float | str, then: str) -> str:
        return f"{values(value, DOWN_AT)} {then}" if state == "down" else values(value)

    found = [series("up", job, member, "", until_down(1, values(0))) for member in ("m1", "m2")]
    found.append(series("up", job, "m3", "", until_down(int(state != "faulty"), values(0))))
    found.append(series("muster_raft_last_applied", job, "m2", "", until_down("+1000", "stale")))
    for metric, labels, healthy, faulty in MEMBER:
        if (metric, state) != (BACKUP, "without backup"):
            value = faulty if state == "faulty" else healthy
            found.append(series(metric, job, "m1", labels, until_down(value, "stale")))
    found.append(series("up", f"{job}-workers", "w1", "", values(1)))
    for metric, labels, healthy, faulty in WORKER:
        value = faulty if state == "faulty" else healthy
        samples = until_down(value, values(0)) if metric == "muster_worker_connected" else values(value)
        found.append(series(metric, f"{job}-workers", "w1", labels, samples))
    return found


def case(states: list[str], alerts: list[str]) -> dict:
    """Exactly these alerts exist, and only for the first cluster and its workers."""
    clusters = zip(["muster", "muster-staging"], states, strict=False)
    phases = [(alert, "pending" if alert in (NO_BACKUP, SLOW_REPAIR) else "firing") for alert in alerts]
    expected = [{"labels": f'{{alertname="{alert}", alertstate="{phase}"}}', "value": 1} for alert, phase in phases]
    checks = [
        ('group by (alertname, alertstate) (ALERTS{job=~"muster|muster-workers"})', expected),
        ('ALERTS{job!~"muster|muster-workers"}', []),
    ]
    return {
        "name": " and ".join(states),
        "interval": "1m",
        "input_series": [one for job, state in clusters for one in cluster(job, state)],
        "promql_expr_test": [
            {"expr": expr, "eval_time": f"{MINUTES}m", "exp_samples": samples} for expr, samples in checks
        ],
    }


def main() -> None:
    rules = RULES.read_text()
    missing = set(re.findall(r"\b(?:muster|process)_\w+", rules)) - {row[0] for row in MEMBER + WORKER}
    if missing:
        sys.exit(f"no series for {sorted(missing)}\nhint: add healthy and faulty values to {__file__}")
    alerts = [alert for alert in re.findall(r"- alert: (\w+)", rules) if alert != NO_BACKUP]
    down = ["MusterWithoutLeader", "MusterMemberDown", "MusterWorkerCutOff"]
    tests = [
        case(["healthy"], []),
        case(["healthy", "healthy"], []),
        case(["faulty", "healthy"], alerts),
        case(["without backup", "healthy"], [NO_BACKUP]),
        case(["down"], down),
        case(["down", "healthy"], down),
    ]
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        # JSON is YAML too.
        json.dump({"rule_files": [str(RULES)], "evaluation_interval": "5m", "tests": tests}, file)
        file.flush()
        sys.exit(subprocess.run([sys.argv[1], "test", "rules", file.name], check=False).returncode)


if __name__ == "__main__":
    main()
