---
coordinator_data: /var/lib/muster/coordinator
coordinator_address: "{{ [{'muster_address': muster_address}] | muster.cluster.member_addresses(muster_port) | first }}"
# For contexts: this member first, and the others while it restarts.
coordinator_addresses: "{{ ([coordinator_address] + muster_member_addresses) | unique | join(',') }}"
coordinator_listen: "{{ '[::]' if ':' in muster_address else '0.0.0.0' }}:{{ muster_port }}"
# The store with its settings in one URL, for commands that do not read coordinator.toml.
coordinator_store_url: >-
  {{ muster_store.url }}
  {%- for key in ['endpoint', 'region', 'path_style'] if key in muster_store -%}
  {{ '?' if loop.first and '?' not in muster_store.url else '&' }}{{ key }}=
  {{- muster_store[key] | lower if key == 'path_style' else muster_store[key] | urlencode }}
  {%- endfor %}
# Members through which a new one joins. Empty: it creates the cluster.
coordinator_seeds: >-
  {{ coordinator_status.members | default([]) | rejectattr('role', 'equalto', 'unreachable') | map(attribute='address') | join(',') }}
# The options of the playbook restore.
coordinator_backup_source: >-
  {{ '/var/lib/muster/restore/state.backup' if coordinator_backup else '--from-store ' ~ coordinator_store_url | quote }}
coordinator_take_over_store: "{{ muster_take_over_store | default(take_over_store) | default(false) | bool }}"
coordinator_workers_are_off: "{{ muster_workers_are_off | default(workers_are_off) | default(false) | bool }}"
coordinator_other_store: "{{ muster_other_store | default(other_store) | default(false) | bool }}"
coordinator_revoke_tokens: "{{ muster_revoke_tokens | default(revoke_tokens) | default(false) | bool }}"
coordinator_keep_tokens: "{{ muster_keep_tokens | default(keep_tokens) | default(false) | bool }}"
coordinator_hold: "{{ muster_hold | default(hold) | default(false) | bool }}"
coordinator_topology_file: "{{ muster_topology_file | muster.cluster.local_file(settings_inventory) }}"
# Whether a real run would have changed a file of the member.
coordinator_predicted: >-
  {{ ansible_check_mode and (settings_predicted | bool or store_addition | default({}) is changed
     or '/usr/lib/systemd/system/muster-coordinator.service' in common_units.written | default([])) }}
# What the next play has to do with this member.
coordinator_action: >-
  {{ 'join' if coordinator_data ~ '/member.toml' in coordinator_unit.missing
     else 'start' if not coordinator_unit.active or coordinator_unit.missing or coordinator_first_start.stat.exists
     else 'restart' if coordinator_unit.outdated or coordinator_files is changed or coordinator_predicted | bool
     else 'none' }}
