---
# Drains the worker of this host and waits until it is empty.
- name: Find a member that answers
  ansible.builtin.include_role:
    name: muster.cluster.coordinator
    tasks_from: require
- name: Read the tasks of the worker
  ansible.builtin.command: muster worker show {{ muster_worker_name }} --output json
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  register: worker_shown
  changed_when: false
  check_mode: false
- name: Name the tasks that this affects
  ansible.builtin.debug:
    msg: >-
      {{ muster_worker_name }} runs {{ worker_tasks | join(', ') }}. The worker waits until they have finished
      {{- ', for at most ' ~ muster_drain_deadline ~ '; then they continue on another worker' if muster_drain_deadline else '' }}.
  vars:
    worker_tasks: "{{ (worker_shown.stdout | from_json).leases | map(attribute='attempt') }}"
  when: worker_tasks | length > 0
- name: Drain the worker
  ansible.builtin.command: >-
    muster worker drain {{ muster_worker_name }} --wait --reason 'maintenance with Ansible'
    {{ '--deadline ' ~ muster_drain_deadline if muster_drain_deadline else '' }}
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  changed_when: true
