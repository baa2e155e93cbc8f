---
# Imports the tree of the fabric. The cluster tells whether it had another one.
- name: Require a member that answers
  ansible.builtin.include_tasks: require.yml
- name: Import the topology
  ansible.builtin.command:
    cmd: muster topology import - --output json {{ '--dry-run' if ansible_check_mode else '' }}
    stdin: "{{ lookup('ansible.builtin.file', muster_topology_file) }}"
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  register: coordinator_topology
  changed_when: coordinator_topology.rc == 0 and (coordinator_topology.stdout | from_json).changed
  check_mode: false
  run_once: true
- name: Show the warnings, and the workers that the topology lacks
  ansible.builtin.debug:
    msg:
      warnings: "{{ coordinator_topology.stderr_lines }}"
      missing_workers: "{{ (coordinator_topology.stdout | from_json).topology.missing_workers }}"
  run_once: true
