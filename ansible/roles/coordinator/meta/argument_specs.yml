---
# The defaults are in defaults/main.yml.
argument_specs:
  main:
    short_description: Configure and start a member
    options: &member
      muster_coordinator_options:
        description: More keys of the section [coordinator].
        type: dict
      muster_coordinator_toml:
        description: More sections of coordinator.toml.
        type: str
      muster_coordinator_timeout:
        description: Time that a member has to start and to receive all data.
        type: str
      muster_topology_file:
        description: A topology.conf or the output of ibnetdiscover, on the control machine.
        type: str
      muster_recovery_key_directory:
        description: Where the control machine keeps the recovery key.
        type: str
  configure:
    short_description: Write the files of a member
    options: *member
  verify:
    short_description: Check a backup and the options of its restore
    options:
      muster_other_store:
        description: Starts the member although the store is not that of the backup.
        type: bool
      other_store:
        description: Short for muster_other_store.
        type: bool
      muster_hold:
        description: Holds all jobs, and leaves users, gateways and Prometheus with the old cluster.
        type: bool
      hold:
        description: Short for muster_hold.
        type: bool
      muster_keep_tokens:
        description: Keeps the tokens and keys of the backup although the store may lack revocations.
        type: bool
      keep_tokens:
        description: Short for muster_keep_tokens.
        type: bool
      muster_revoke_tokens:
        description: Revokes the tokens and keys of the backup.
        type: bool
      revoke_tokens:
        description: Short for muster_revoke_tokens.
        type: bool
      muster_take_over_store:
        description: Takes the store although the old cluster has just used it.
        type: bool
      muster_workers_are_off:
        description: Starts the tasks of the backup again at once.
        type: bool
