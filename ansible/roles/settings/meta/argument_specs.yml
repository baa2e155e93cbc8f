---
# The defaults are in defaults/main.yml.
argument_specs:
  types:
    short_description: Settings that several roles use
    options:
      muster_package:
        description: Path of a .deb or .rpm on the control machine.
        type: str
      muster_binary:
        description: Path of the program on the control machine, instead of a package.
        type: str
      muster_downgrade:
        description: Lets the package replace a later version.
        type: bool
      muster_address:
        description: Address at which the other machines reach this one.
        type: str
      muster_port:
        description: Port of the members.
        type: int
      muster_store:
        description: Keys of the section [store], at least url.
        type: dict
      muster_metrics:
        description: Whether workers serve metrics.
        type: bool
      muster_metrics_port:
        description: Port for the metrics of workers.
        type: int
      muster_gateway_port:
        description: Port at which gateways serve clients.
        type: int
      muster_member_addresses:
        description: Addresses of the members with their port.
        type: list
        elements: str
  names:
    short_description: Options of the playbooks, which also work without the prefix
    options:
      muster_workers:
        description: The hosts for remove_worker and drain_and_reboot.
        type: raw
      muster_lost:
        description: The machine of remove_worker is off for good.
        type: bool
      muster_at_once:
        description: How many workers drain_and_reboot takes at a time.
        type: raw
      muster_burn_in:
        description: Lets drain_and_reboot test each worker.
        type: bool
      muster_reboot_timeout:
        description: Seconds that drain_and_reboot waits for a machine.
        type: int
      muster_member:
        description: The new host for replace_member.
        type: str
      muster_replaces:
        description: Address or ID of the member that it replaces.
        type: str
      muster_directory:
        description: Where the playbook backup puts its copy.
        type: str
      muster_backup:
        description: The file for restore, instead of the newest backup in the store.
        type: str
      muster_recovery_key:
        description: File with the recovery key, for restore.
        type: str
      muster_image:
        description: The host for worker_image.
        type: str
