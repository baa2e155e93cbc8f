---
# Upgrades a running cluster to the program or package in the inventory: first a backup, then one
# member after another with the leader last, then the agents of the workers. Tasks continue to run.
- name: Check and back up the cluster
  hosts: muster_members
  become: true
  gather_facts: false
  max_fail_percentage: 0
  tasks:
    - name: Require that all members work
      ansible.builtin.command: muster cluster wait --healthy --timeout 1m
      environment:
        MUSTER_CONFIG_DIR: /var/lib/muster/coordinator/context
      changed_when: false
      check_mode: false
    - name: Back up the state
      ansible.builtin.systemd_service:
        name: muster-backup.service
        state: started
      run_once: true

- name: Install the new version
  ansible.builtin.import_playbook: muster.cluster.site
