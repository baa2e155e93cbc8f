---
# Upgrades a running cluster to the program or package in the inventory: first a backup, then one
# member after another with the leader last, then the agents of the workers. Tasks continue to run.
- name: Check and back up the cluster
  hosts: muster_members
  become: true
  gather_facts: false
  max_fail_percentage: 0
  tasks:
    - name: Require the last release on all members and workers
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: releases
    - name: Require that all members work
      muster.cluster.command:
        cmd: muster cluster wait --healthy --timeout 1m
      environment:
        MUSTER_CONFIG_DIR: /var/lib/muster/coordinator/context
      changed_when: false
      check_mode: false
    - name: Back up the state
      ansible.builtin.systemd_service:
        name: muster-backup.service
        state: started
      run_once: true
    - name: Read the messages of the backup
      ansible.builtin.command: journalctl --unit muster-backup --identifier muster --since -10min --lines 2 --output cat --quiet
      register: backup_messages
      changed_when: false
      failed_when: false
      run_once: true
    - name: Show them
      ansible.builtin.debug:
        msg: "{{ backup_messages.stdout_lines }}"
      when: not ansible_check_mode
      run_once: true

- name: Install the new version
  ansible.builtin.import_playbook: muster.cluster.site
