---
- name: Find a member that answers
  ansible.builtin.include_role:
    name: muster.cluster.coordinator
    tasks_from: require
- name: Stop the worker
  ansible.builtin.systemd_service:
    name: muster-worker.service
    enabled: false
    state: stopped
  when: not worker_lost
- name: Remove the worker from the cluster
  ansible.builtin.command: muster worker remove {{ muster_worker_name }} {{ '--lost' if worker_lost else '' }}
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  changed_when: true
- name: Delete the data of the worker
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: ["{{ worker_data }}", /etc/muster/worker.toml]
  when: not worker_lost
