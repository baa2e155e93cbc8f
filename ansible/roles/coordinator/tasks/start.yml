---
# Starts or restarts the member if that is necessary, and waits until the cluster can lose it again.
- name: Join or create the cluster
  ansible.builtin.include_tasks: join.yml
  when: coordinator_action == 'join'
- name: Require that the new program accepts the configuration
  muster.cluster.command:
    cmd: muster coordinator --config /etc/muster/coordinator.toml --check-config
  changed_when: false
  when: coordinator_action == 'restart'
- name: Wait until no other member is missing
  muster.cluster.command:
    cmd: muster cluster wait --healthy --timeout 1m
  environment: "{{ settings_environment }}"
  changed_when: false
  when: coordinator_action == 'restart'
- name: Start the member
  ansible.builtin.include_role:
    name: muster.cluster.common
    tasks_from: service
  vars:
    common_service: muster-coordinator
    common_state: "{{ 'started' if coordinator_action == 'start' else 'restarted' }}"
  # In check mode a new host has no unit yet.
  when: coordinator_action in ['start', 'restart'] or (coordinator_action == 'join' and not ansible_check_mode)
- name: Finish the start
  ansible.builtin.include_tasks: finish.yml
  when: coordinator_action != 'none' and not ansible_check_mode
