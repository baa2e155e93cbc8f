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
# What the next play has to do with this member.
coordinator_action: >-
  {{ 'join' if coordinator_data ~ '/member.toml' in coordinator_unit.missing
     else 'start' if not coordinator_unit.active or coordinator_unit.missing or coordinator_first_start.stat.exists
     else 'restart' if coordinator_unit.outdated or coordinator_files is changed
     else 'none' }}
