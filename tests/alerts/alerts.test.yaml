# Tests of ansible/roles/monitoring/files/alerts.yaml: promtool test rules alerts.test.yaml
#
# The list of all firing alerts shows that no other one fires. Prometheus ends the series of a member
# that does not answer with `stale`.
rule_files: [../../ansible/roles/monitoring/files/alerts.yaml]
evaluation_interval: 15s

tests:
  - name: two healthy clusters
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="a1"}', values: 1x80}
      - {series: 'up{job="muster", instance="a2"}', values: 1x80}
      - {series: 'up{job="muster", instance="a3"}', values: 1x80}
      - {series: 'up{job="muster-staging", instance="b1"}', values: 1x80}
      - {series: 'muster_raft_leader{job="muster", instance="a1"}', values: 2x80}
      - {series: 'muster_raft_leader{job="muster", instance="a2"}', values: 2x80}
      - {series: 'muster_raft_leader{job="muster", instance="a3"}', values: 2x80}
      - {series: 'muster_raft_leader{job="muster-staging", instance="b1"}', values: 1x80}
      # The clusters have logs of different length, and one member is a little behind.
      - {series: 'muster_raft_last_applied{job="muster", instance="a1"}', values: 900000+100x80}
      - {series: 'muster_raft_last_applied{job="muster", instance="a2"}', values: 899000+100x80}
      - {series: 'muster_raft_last_applied{job="muster-staging", instance="b1"}', values: 10+1x80}
      - {series: 'muster_accepting_jobs{job="muster", instance="a2"}', values: 1x80}
      - {series: 'muster_store_up{job="muster", instance="a1"}', values: 1x80}
      - {series: 'muster_workers{job="muster", instance="a1", pool="h100", state="ready"}', values: 4x80}
      - {series: 'muster_worker_disk_free_bytes{job="muster", instance="a1", worker="w1"}', values: 80e9x80}
      - {series: 'muster_lost_attempts_total{job="muster", instance="a1", cause="worker"}', values: 7x80}
      # A few tasks have wrong commands.
      - {series: 'muster_failed_launches_total{job="muster", instance="a1"}', values: 0x20 2x20 4x40}
      - {series: 'muster_gpus{job="muster", instance="a1", state="useful"}', values: 30x80}
      - {series: 'muster_gpus{job="muster", instance="a1", state="unhealthy"}', values: 0x80}
      # Tasks wait, but each time only for some minutes.
      - {series: 'muster_queue_wait_seconds{job="muster", instance="a1", queue="default"}', values: 0+15x40 0+15x40}
      # The provider of a pool fails for a moment.
      - {series: 'muster_pool_provider_up{job="muster", instance="a1", pool="h100"}', values: 1x20 0x8 1x50}
      # The workers have a Prometheus job of their own.
      - {series: 'up{job="muster-workers", instance="w1"}', values: 1x40 0x40}
      - {series: 'muster_worker_connected{job="muster-workers", instance="w1"}', values: 1x80}
      - {series: 'muster_shim_up{job="muster-workers", instance="w1"}', values: 1x80}
      # Logs of the last tasks are on their way.
      - {series: 'muster_unsent_logs{job="muster-workers", instance="w1"}', values: 0x10 3x20 0x50}
      - {series: 'muster_results_given_up_total{job="muster-workers", instance="w1"}', values: 2x80}
      - {series: 'muster_disk_free_bytes{job="muster", instance="a1"}', values: 15e9x80}
      - {series: 'muster_disk_size_bytes{job="muster", instance="a1"}', values: 100e9x80}
      - {series: 'muster_raft_voters{job="muster", instance="a1"}', values: 3x80}
      - {series: 'muster_store_errors_total{job="muster", instance="a1", error="unreachable"}', values: 0x20 3x60}
      - {series: 'muster_store_seconds_sum{job="muster", instance="a1", operation="look"}', values: 0+0.1x80}
      - {series: 'muster_store_seconds_count{job="muster", instance="a1", operation="look"}', values: 0+10x80}
      - {series: 'muster_workers_lost_total{job="muster", instance="a1"}', values: 0x20 1x60}
      # A tenth of the tasks fails all the time.
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="failed", cause="exit"}', values: 0+10x80}
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="succeeded", cause="exit"}', values: 0+90x80}
      - {series: 'muster_last_backup_timestamp_seconds{job="muster", instance="a1"}', values: 0x80}
      - {series: 'muster_requests_total{job="muster", instance="a1", call="Submit", code="Ok"}', values: 0+100x80}
      - {series: 'muster_requests_total{job="muster", instance="a1", call="Submit", code="Unavailable"}', values: 0x20 9x60}
      - {series: 'process_open_fds{job="muster", instance="a1"}', values: 60x80}
      - {series: 'process_max_fds{job="muster", instance="a1"}', values: 65536x80}
      - {series: 'process_resident_memory_bytes{job="muster", instance="a1"}', values: 5e8x80}
      # 100 days.
      - {series: 'muster_tls_not_after_seconds{job="muster", instance="a1"}', values: 8640000x80}
      - {series: 'muster_worker_tls_not_after_seconds{job="muster", instance="a1", worker="w1"}', values: 8640000x80}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: []}

  - name: an attempt stalls
    interval: 1m
    input_series:
      - {series: 'muster_attempts_stalled{job="muster"}', values: 0 1x10}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="MusterAttemptStalled", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{job="muster"}', value: 1}

  - name: a run is refused
    interval: 1m
    input_series:
      - {series: 'muster_runs_missed_total{job="muster", name="daily", result="refused"}', values: 0x5 1x5}
    promql_expr_test:
      - expr: count by (name) (ALERTS{alertname="MusterRunMissed", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{name="daily"}', value: 1}

  - name: an election, and Prometheus cannot reach the leader
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="a1"}', values: 1x10 0x40}
      - {series: 'up{job="muster", instance="a2"}', values: 1x50}
      # The election takes less than 30 s.
      - {series: 'muster_raft_leader{job="muster", instance="a1"}', values: 1 0 2x8 stale}
      - {series: 'muster_raft_leader{job="muster", instance="a2"}', values: 1 0 2x48}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: []}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="MusterMemberDown", instance="a1"}', value: 1}]

  - name: the members of one of two clusters have no leader
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="a1"}', values: 1x20}
      - {series: 'up{job="muster", instance="a2"}', values: 1x20}
      - {series: 'up{job="muster-staging", instance="b1"}', values: 1x20}
      - {series: 'muster_raft_leader{job="muster", instance="a1"}', values: 1x4 0x20}
      - {series: 'muster_raft_leader{job="muster", instance="a2"}', values: 1x4 0x20}
      - {series: 'muster_raft_leader{job="muster-staging", instance="b1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="MusterWithoutLeader", job="muster"}', value: 1}]
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterWithoutLeader
        exp_alerts:
          - exp_labels: {job: muster, severity: critical}
            exp_annotations:
              summary: muster has no leader. Submissions are rejected, and tasks end when their leases expire.

  - name: all members of one of two clusters are down
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="a1"}', values: 1x4 0x20}
      - {series: 'up{job="muster", instance="a2"}', values: 1x4 0x20}
      - {series: 'up{job="muster-staging", instance="b1"}', values: 1x20}
      - {series: 'muster_raft_leader{job="muster", instance="a1"}', values: 1x4 stale}
      - {series: 'muster_raft_leader{job="muster", instance="a2"}', values: 1x4 stale}
      - {series: 'muster_raft_leader{job="muster-staging", instance="b1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="MusterWithoutLeader", job="muster"}', value: 1}
          - {labels: '{alertname="MusterMemberDown", job="muster"}', value: 2}

  - name: a member is behind
    interval: 15s
    input_series:
      - {series: 'muster_raft_last_applied{job="muster", instance="a1"}', values: 50000+100x20}
      - {series: 'muster_raft_last_applied{job="muster", instance="a2"}', values: 30000x20}
      - {series: 'muster_raft_last_applied{job="muster-staging", instance="b1"}', values: 5x20}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{alertname="MusterMemberBehind", job="muster", instance="a2"}', value: 1}]

  - name: workers get no tasks, and attempts fail
    interval: 15s
    input_series:
      # Each member reports the same workers.
      - {series: 'muster_workers{job="muster", instance="a1", pool="h100", state="paused"}', values: 1x60}
      - {series: 'muster_workers{job="muster", instance="a2", pool="h100", state="paused"}', values: 1x60}
      - {series: 'muster_workers{job="muster", instance="a1", pool="h100", state="disk_full"}', values: 2x60}
      - {series: 'muster_workers{job="muster", instance="a1", pool="h100", state="shim_hangs"}', values: 1x60}
      - {series: 'muster_workers{job="muster", instance="a2", pool="h100", state="shim_hangs"}', values: 1x60}
      - {series: 'muster_workers{job="muster", instance="a1", pool="spot", state="shim_hangs"}', values: 2x60}
      # It answers again before the alert fires.
      - {series: 'muster_workers{job="muster-staging", instance="b1", pool="h100", state="shim_hangs"}', values: 0x44 1x3 0x12}
      - {series: 'muster_worker_disk_free_bytes{job="muster", instance="a1", worker="w1"}', values: 4e9x60}
      - {series: 'muster_worker_disk_free_bytes{job="muster", instance="a2", worker="w1"}', values: 4e9x60}
      # The second member became the leader.
      - {series: 'muster_lost_attempts_total{job="muster", instance="a1", cause="worker"}', values: 3x60}
      - {series: 'muster_lost_attempts_total{job="muster", instance="a2", cause="shim"}', values: 0x20 1x40}
      - {series: 'muster_failed_launches_total{job="muster", instance="a2"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="MusterWorkersPaused"}', value: 1}
          - {labels: '{alertname="MusterWorkerDiskFull"}', value: 1}
          - {labels: '{alertname="MusterShimHangs"}', value: 1}
          - {labels: '{alertname="MusterWorkerDiskLow"}', value: 1}
          - {labels: '{alertname="MusterAttemptsLost"}', value: 1}
          - {labels: '{alertname="MusterLaunchesFail"}', value: 1}
    alert_rule_test:
      - eval_time: 12m
        alertname: MusterWorkerDiskFull
        exp_alerts:
          - exp_labels: {job: muster, severity: warning}
            exp_annotations:
              summary: 2 workers of muster get no tasks, because their disks are full.
      - eval_time: 12m
        alertname: MusterShimHangs
        exp_alerts:
          - exp_labels: {job: muster, severity: critical}
            exp_annotations:
              summary: 3 workers of muster can neither start nor stop tasks, because their shims hang. Run muster cluster check.

  - name: disks, store, workers, GPUs, queues and certificates need attention
    interval: 15s
    input_series:
      - {series: 'muster_accepting_jobs{job="muster", instance="a1"}', values: 0x60}
      - {series: 'muster_store_up{job="muster", instance="a1"}', values: 0x60}
      - {series: 'muster_store_up{job="muster", instance="a2"}', values: 1x60}
      - {series: 'muster_store_fills{job="muster", instance="a1"}', values: 1x60}
      # Each member reports the same lost workers.
      - {series: 'muster_workers{job="muster", instance="a1", pool="h100", state="lost"}', values: 2x60}
      - {series: 'muster_workers{job="muster", instance="a2", pool="h100", state="lost"}', values: 2x60}
      - {series: 'muster_workers{job="muster", instance="a1", pool="spot", state="lost"}', values: 1x60}
      # The leader has never heard w3.
      - {series: 'muster_worker_failed_attempts_total{job="muster", instance="a1", worker="w1"}', values: 0x60}
      - {series: 'muster_worker_failed_attempts_total{job="muster", instance="a1", worker="w2"}', values: 0x60}
      - {series: 'muster_worker_failed_attempts_total{job="muster", instance="a1", worker="w3"}', values: 0x60}
      - {series: 'muster_worker_last_heard_seconds{job="muster", instance="a1", worker="w1"}', values: 1x60}
      - {series: 'muster_worker_last_heard_seconds{job="muster", instance="a1", worker="w2"}', values: 0+15x60}
      - {series: 'muster_gpus{job="muster", instance="a1", state="unhealthy"}', values: 1x60}
      - {series: 'muster_pool_provider_up{job="muster", instance="a1", pool="h100"}', values: 0x60}
      - {series: 'muster_pool_provider_up{job="muster", instance="a1", pool="spot"}', values: 1x60}
      - {series: 'muster_queue_wait_seconds{job="muster", instance="a1", queue="research"}', values: 600+15x60}
      - {series: 'muster_queue_wait_seconds{job="muster", instance="a1", queue="default"}', values: 0x60}
      # 13 days.
      - {series: 'muster_tls_not_after_seconds{job="muster", instance="a1"}', values: 1123200x60}
      - {series: 'muster_worker_tls_not_after_seconds{job="muster", instance="a1", worker="w1"}', values: 1123200x60}
      - {series: 'muster_worker_tls_not_after_seconds{job="muster", instance="a2", worker="w1"}', values: 1123200x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="MusterDiskFull"}', value: 1}
          - {labels: '{alertname="MusterStoreDown"}', value: 1}
          - {labels: '{alertname="MusterStoreFills"}', value: 1}
          - {labels: '{alertname="MusterWorkersLost"}', value: 1}
          - {labels: '{alertname="MusterGpusUnhealthy"}', value: 1}
          - {labels: '{alertname="MusterPoolProviderFails"}', value: 1}
          - {labels: '{alertname="MusterTasksWaitForMachines"}', value: 1}
          - {labels: '{alertname="MusterCertificateExpires"}', value: 1}
          - {labels: '{alertname="MusterWorkerCertificateExpires"}', value: 1}
    alert_rule_test:
      - eval_time: 10m
        alertname: MusterWorkersLost
        exp_alerts:
          - exp_labels: {job: muster, severity: warning}
            exp_annotations:
              summary: "3 workers of muster are lost. Check the machines, or remove the workers. Silent for over a minute: w2, w3"
      - eval_time: 10m
        alertname: MusterPoolProviderFails
        exp_alerts:
          - exp_labels: {job: muster, pool: h100, severity: warning}
            exp_annotations:
              summary: The provider of pool h100 rejects requests or does not answer. Run muster pool show h100.

  - name: stores, workers and tasks have faults
    interval: 1m
    input_series:
      - {series: 'muster_raft_voters{job="muster", instance="a1"}', values: 3x100}
      - {series: 'muster_disk_free_bytes{job="muster", instance="a1"}', values: 7e9x100}
      - {series: 'muster_disk_size_bytes{job="muster", instance="a1"}', values: 100e9x100}
      # The members report the disks of the workers.
      - {series: 'muster_disk_free_bytes{job="muster-workers", instance="w1"}', values: 7e9x100}
      - {series: 'muster_disk_size_bytes{job="muster-workers", instance="w1"}', values: 100e9x100}
      - {series: 'muster_store_errors_total{job="muster", instance="a1", error="denied"}', values: 0+2x100}
      - {series: 'muster_store_seconds_sum{job="muster", instance="a1", operation="look"}', values: 0+20x100}
      - {series: 'muster_store_seconds_count{job="muster", instance="a1", operation="look"}', values: 0+10x100}
      # Large files may take long.
      - {series: 'muster_store_seconds_sum{job="muster", instance="a1", operation="write"}', values: 0+90x100}
      - {series: 'muster_store_seconds_count{job="muster", instance="a1", operation="write"}', values: 0+1x100}
      # Each leader has counted some.
      - {series: 'muster_workers_lost_total{job="muster", instance="a1"}', values: 0x50 3x50}
      - {series: 'muster_workers_lost_total{job="muster", instance="a2"}', values: 0x60 4x40}
      - {series: 'muster_worker_connected{job="muster-workers", instance="w1"}', values: 0x100}
      - {series: 'muster_shim_up{job="muster-workers", instance="w1"}', values: 0x100}
      - {series: 'muster_unsent_logs{job="muster-workers", instance="w1"}', values: 2x100}
      - {series: 'muster_results_given_up_total{job="muster-workers", instance="w1"}', values: 0x50 1x50}
      - {series: 'muster_cache_requests_total{job="muster-workers", instance="w1", result="miss"}', values: 0+3x100}
      - {series: 'muster_cache_requests_total{job="muster-workers", instance="w1", result="hit"}', values: 0+1x100}
      - {series: 'muster_cache_bytes{job="muster-workers", instance="w1"}', values: 19e9x100}
      - {series: 'muster_cache_max_bytes{job="muster-workers", instance="w1"}', values: 20e9x100}
      # One of eleven tasks fails, then most of them.
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="failed", cause="exit"}', values: 0+1x70 71+30x30}
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="succeeded", cause="exit"}', values: 0+10x100}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 95m
        exp_samples:
          - {labels: '{alertname="MusterDiskLow", instance="a1"}', value: 1}
          - {labels: '{alertname="MusterStoreErrors", instance="a1"}', value: 1}
          - {labels: '{alertname="MusterStoreSlow", instance="a1"}', value: 1}
          - {labels: '{alertname="MusterWorkersUnstable"}', value: 1}
          - {labels: '{alertname="MusterWorkerCutOff", instance="w1"}', value: 1}
          - {labels: '{alertname="MusterShimDown", instance="w1"}', value: 1}
          - {labels: '{alertname="MusterLogsNotStored", instance="w1"}', value: 1}
          - {labels: '{alertname="MusterResultsLost", instance="w1"}', value: 1}
          - {labels: '{alertname="MusterCacheTooSmall", instance="w1"}', value: 1}
          - {labels: '{alertname="MusterTasksFail"}', value: 1}
    alert_rule_test:
      - eval_time: 95m
        alertname: MusterStoreSlow
        exp_alerts:
          - exp_labels: {job: muster, instance: a1, operation: look, severity: warning}
            exp_annotations: {summary: The store answers a1 only after 2s.}

  - name: all tasks of a new cluster fail
    interval: 1m
    input_series:
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="failed", cause="launch"}', values: 0+3x20}
      - {series: 'muster_attempts_total{job="muster", instance="a1", state="succeeded", cause="exit"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="MusterTasksFail"}', value: 1}]

  - name: the API fails, and daemons need too much
    interval: 1m
    input_series:
      - {series: 'muster_requests_total{job="muster", instance="a1", call="Submit", code="Ok"}', values: 0+90x30}
      - {series: 'muster_requests_total{job="muster", instance="a1", call="POST /v1/jobs", code="503"}', values: 0+9x30}
      # A mistake of a client is no failure.
      - {series: 'muster_requests_total{job="muster-staging", instance="b1", call="Submit", code="InvalidArgument"}', values: 0+9x30}
      - {series: 'muster_request_seconds_bucket{job="muster", instance="a1", call="Submit", le="5.0"}', values: 0+10x30}
      - {series: 'muster_request_seconds_bucket{job="muster", instance="a1", call="Submit", le="30.0"}', values: 0+20x30}
      - {series: 'muster_request_seconds_bucket{job="muster", instance="a1", call="Submit", le="+Inf"}', values: 0+20x30}
      # A long poll waits for its answer.
      - {series: 'muster_request_seconds_bucket{job="muster-staging", instance="b1", call="GetSignals", le="30.0"}', values: 0x30}
      - {series: 'muster_request_seconds_bucket{job="muster-staging", instance="b1", call="GetSignals", le="+Inf"}', values: 0+20x30}
      - {series: 'process_open_fds{job="muster", instance="a1"}', values: 900x30}
      - {series: 'process_max_fds{job="muster", instance="a1"}', values: 1024x30}
      - {series: 'process_resident_memory_bytes{job="muster-workers", instance="w1"}', values: 5e9x30}
      - {series: 'process_resident_memory_bytes{job="other", instance="x1"}', values: 5e9x30}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="MusterApiFails", job="muster"}', value: 1}
          - {labels: '{alertname="MusterApiSlow", job="muster"}', value: 1}
          - {labels: '{alertname="MusterOpenFiles", job="muster"}', value: 1}
          - {labels: '{alertname="MusterMemoryHigh", job="muster-workers"}', value: 1}

  - name: a panic of a loop fires for an hour
    interval: 1m
    input_series:
      - {series: 'muster_loop_panics_total{job="muster", instance="a1", loop="schedules"}', values: 0x9 1x70}
      - {series: 'muster_loop_panics_total{job="muster", instance="a1", loop="mlflow"}', values: 0x80}
      # A step has no series before its first panic.
      - {series: 'muster_loop_panics_total{job="muster-workers", instance="w1", loop="preparation"}', values: _x10 1x70}
    promql_expr_test:
      - expr: count by (loop) (ALERTS{alertname="MusterLoopPanicked", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{loop="schedules"}', value: 1}
          - {labels: '{loop="preparation"}', value: 1}
      - expr: ALERTS{alertname="MusterLoopPanicked"}
        eval_time: 75m
        exp_samples: []

  - name: three restarts in an hour fire, and an upgrade with its return does not
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="muster", instance="a1"}', values: 1x4 2x4 3x4 4x70}
      - {series: 'process_start_time_seconds{job="muster", instance="a2"}', values: 1x4 2x4 3x75}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="MusterDaemonRestarts", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="a1"}', value: 1}
      - expr: ALERTS{alertname="MusterDaemonRestarts"}
        eval_time: 75m
        exp_samples: []
