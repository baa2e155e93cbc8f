---
# Context of the members, which the playbooks use too. Each member keeps its addresses up to date.
settings_context: /var/lib/muster/coordinator/context
# The CA of the cluster, on each member.
settings_ca: /var/lib/muster/coordinator/tls/ca.pem
settings_environment:
  MUSTER_CONFIG_DIR: "{{ settings_context }}"
# Gives the rest of a shell command the credentials of the store. The keyword `environment` would show
# them in the list of processes and in the log of sudo. A file of an operator is for systemd, which expands
# nothing, so a shell must not run it.
settings_credentials: >-
  set -a; for file in /etc/default/muster-coordinator /etc/default/muster-worker;
  do [ -e $file ] || continue; if head -n 1 $file | grep -q '^# Written by Ansible'; then . $file; else
  while IFS== read -r name value || [ -n "$name" ]; do case $name in '' | [0-9]* | *[!A-Za-z0-9_]*) continue;; esac;
  export "$name=$(grep "^$name=" $file | tail -n 1 | cut -d = -f 2- | sed -E 's/^["\x27](.*)["\x27]$/\1/')";
  done <$file; fi; done; set +a;
# The oldest release whose daemons can run beside those of this collection's version.
settings_last_release: 0.6.0
settings_upgrade_steps: >-
  A rolling upgrade needs {{ settings_last_release }} on all members and workers. Upgrade to that release first, with
  its version of this collection. Or make a backup, drain and stop all workers, stop all members, run the playbook site,
  and undrain the workers.
# A relative path that is not in the current directory starts here.
settings_inventory: "{{ inventory_dir | default(none) }}"
# The members have this file after a restore with `hold`.
settings_held: /var/lib/muster/held
# The workers that Prometheus reads. It notices a change of this file by itself.
settings_targets: /etc/prometheus/muster/workers.json
# The changes that every daemon of this host needs a restart for. In check mode no file shows them.
settings_predicted: >-
  {{ [common_binary | default({}), common_package | default({}), store_credentials | default({})]
     | select('changed') | list | length > 0 }}
