---
# More keys of [coordinator], for example {keep_jobs: 14d}.
muster_coordinator_options: {}

# More sections of coordinator.toml, as TOML: [[pool]], [[oidc]], [autoscale], [idle], [health], [cluster].
muster_coordinator_toml: ""

# Time that a member has to start and to receive all data.
muster_coordinator_timeout: 10m

# A topology.conf or the output of ibnetdiscover, as text on the control machine. Empty keeps the
# cluster's tree.
muster_topology_file: ""

# Where the control machine keeps the recovery key, in a file with the ID of the cluster as its name.
muster_recovery_key_directory: "{{ settings_inventory | default('.', true) }}/recovery-keys"
