# A Ray head with workers of two sizes. A lost worker is replaced, and Ray runs its tasks again.
name: ray
workdir: .
env: {OPTIONS: --object-store-memory 80000000 --disable-usage-stats}
groups:
  ray: {tasks: [head, small, large], ends_with: head, replace: [small, large]}
defaults: {lease: 30s, retry: {attempts: 3}}
tasks:
  head:
    run: |
      RAY_AUTH_TOKEN=$(cat ~/token)
      export RAY_AUTH_TOKEN
      python3 loopback.py start --head --port $MUSTER_PORT_HEAD --num-cpus 0 \
        --include-dashboard false --temp-dir "$RAY_DIR" $OPTIONS
      touch ~/ready
      export RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=0  # see loopback.py
      RAY_ADDRESS=$MUSTER_HOSTS_HEAD:$MUSTER_PORT_HEAD python3 sizes.py
  small:
    array: "0-1"
    resources: {cpus: 1}
    run: ./join.sh
  large:
    resources: {cpus: 2}
    run: ./join.sh
