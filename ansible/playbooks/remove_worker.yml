---
# Drains workers, removes them from the cluster and deletes their data.
#   ansible-playbook muster.cluster.remove_worker -e workers=w3
# If the machine is off for good: -e lost=true
- name: Check the request
  # All hosts fail, which ends the playbook.
  hosts: all
  gather_facts: false
  tasks:
    - name: Require hosts of the inventory
      ansible.builtin.import_role:
        name: muster.cluster.common
        tasks_from: require_hosts
      vars:
        common_variable: workers
        common_pattern: "{{ workers | default('') }}"

- name: Remove workers
  hosts: "{{ workers | default('set_workers_with_-e_workers=NAME') }}"
  become: true
  gather_facts: false
  tasks:
    - name: Drain the worker
      ansible.builtin.include_role:
        name: muster.cluster.worker
        tasks_from: drain
      when: not lost | default(false) | bool
    - name: Remove the worker
      ansible.builtin.include_role:
        name: muster.cluster.worker
        tasks_from: remove
      vars:
        worker_lost: "{{ lost | default(false) | bool }}"
