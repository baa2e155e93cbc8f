# Four replicas train one model with torchft. After a fault one restarts, and the others continue:
#   muster submit examples/torchft/job.yaml --wait
#
# With three workers on one machine:  muster dev --workers 3 --cpus 4
name: torchft
params: {steps: 1000}
workdir: .
env: {OMP_NUM_THREADS: "1", RUST_LOG: warn}  # otherwise torchft logs ten lines for each step
groups:
  training: {tasks: [lighthouse, replica], ends_with: replica, replace: [replica]}
tasks:
  lighthouse:                   # decides which replicas take part in each step
    run: >-
      torchft_lighthouse --bind "[::]:$MUSTER_PORT_LIGHTHOUSE" --min_replicas 2
      --heartbeat_timeout_ms 2000 --join_timeout_ms 5000
    packages: requirements.txt
    retry: {attempts: 3}
  replica:
    array: "0-3"
    workers: 2
    run: >-
      TORCHFT_LIGHTHOUSE=http://$MUSTER_HOSTS_LIGHTHOUSE:$MUSTER_PORT_LIGHTHOUSE
      torchrun --nnodes $NNODES --node-rank $NODE_RANK --nproc-per-node 1
      --master-addr $MASTER_ADDR --master-port $MASTER_PORT
      train.py --replicas 4 --steps {{ params.steps }}
    packages: requirements.txt
    resources: {cpus: 1}
    spot: allow
    lease: 30s                  # a replica on a lost worker is replaced after this time
    retry: {attempts: 20, reset_on_progress: true}
    stall: {after: 45s, start: 10m, early: true}  # longer than healthy replicas wait for one that hangs
    checkpoint: {dir: out, single: true, settle: 1s}
