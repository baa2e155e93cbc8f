---
# Context of the members, which the playbooks use too. Each member keeps its addresses up to date.
settings_context: /var/lib/muster/coordinator/context
# The CA of the cluster, on each member.
settings_ca: /var/lib/muster/coordinator/tls/ca.pem
settings_environment:
  MUSTER_CONFIG_DIR: "{{ settings_context }}"
# Gives the rest of a shell command the credentials of the store. The keyword `environment` would show
# them in the list of processes and in the log of sudo.
settings_credentials: >-
  set -a; for file in /etc/default/muster-coordinator /etc/default/muster-worker;
  do if [ -e $file ]; then . $file; fi; done; set +a;
