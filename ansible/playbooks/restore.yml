---
# Creates a new cluster from a backup. Only if a majority of the members is lost for good; otherwise
# use replace_member. The data of the old cluster on the hosts of the inventory is moved aside. With
# -e workers_are_off=true, tasks start again at once: only if the machines of all old workers are off.
#   ansible-playbook muster.cluster.restore -e recovery_key=FILE
# It takes the newest backup in the store, or the file of -e backup=FILE.
# It fails if the old cluster has used the store in the last 10 minutes. -e take_over_store=true
# skips this check: only if the old cluster does not run any more.
# It stops before the start if muster_store is not the old store or a copy, unless it has
# -e other_store=true. It ends all tokens of the backup if the store may lack revocations, unless it has
# -e keep_tokens=true. -e revoke_tokens=true ends them in any case. -e hold=true holds all jobs,
# and leaves the contexts of users, the gateways and Prometheus with the old cluster, as for a test.
# Without the recovery key of the old cluster, the new one has another CA. The playbook site, which
# runs at the end, gives it to the hosts of people and of Prometheus.
- name: Check the request
  hosts: muster_members
  become: true
  gather_facts: false
  vars: &files
    restore_backup: "{{ muster_backup | default(backup) | default('') }}"
    restore_key: "{{ muster_recovery_key | default(recovery_key) | default('') }}"
  roles:
    - muster.cluster.settings
  tasks:
    - name: Check the names of the variables
      ansible.builtin.include_role:
        name: muster.cluster.settings
        tasks_from: names
    - name: Look for the file of the topology
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: topology_file
    - name: Find a member that answers
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: find
    - name: Require a lost cluster and a backup
      ansible.builtin.assert:
        that: (restore_backup != '' or restore_key != '') and coordinator_admin == ''
        fail_msg: >-
          {{ 'Name the key of the backups in the store with -e recovery_key=FILE, or a backup with -e backup=FILE.'
             if restore_backup == '' and restore_key == '' else
             'The cluster works: ' ~ coordinator_admin ~ ' answers. Replace lost members with the playbook replace_member.' }}
        quiet: true
    - name: Require the files
      ansible.builtin.assert:
        that: item | muster.cluster.local_file(settings_inventory) is file
        fail_msg: The control machine has no file {{ item | ansible.builtin.expanduser | ansible.builtin.realpath }}.
        quiet: true
      loop: "{{ [restore_backup, restore_key] | select | list }}"

# A failure of its only host ends the playbook, before any daemon is stopped.
- name: Check the backup on the first member
  hosts: muster_members[0]
  become: true
  gather_subset: [min]
  vars: *files
  roles:
    - muster.cluster.common
  tasks:
    - name: Prepare the store, which has the backup
      ansible.builtin.include_role:
        name: muster.cluster.store
      when: restore_backup == ''
    - name: Copy and check the backup
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: verify
      vars:
        coordinator_backup: "{{ restore_backup }}"
        coordinator_recovery_key: "{{ restore_key }}"

# Ansible ends a playbook if all hosts of a play fail. The members are listed, because all workers may be off.
- name: Put the old workers aside
  hosts: muster_workers:muster_members
  become: true
  gather_facts: false
  tasks:
    - name: Stop the worker and put its data aside
      ansible.builtin.include_role:
        name: muster.cluster.common
        tasks_from: put_aside
      vars:
        common_service: muster-worker
        common_data: /var/lib/muster/worker
        common_identity: worker.toml
      when: "'muster_workers' in group_names"

- name: Put the old members aside
  hosts: muster_members
  become: true
  gather_subset: [min]
  roles:
    - muster.cluster.common
    - muster.cluster.store
  tasks:
    - name: Stop the member and put its data aside
      ansible.builtin.include_role:
        name: muster.cluster.common
        tasks_from: put_aside
      vars:
        common_service: muster-coordinator
        common_data: /var/lib/muster/coordinator
        common_identity: member.toml

# Before the restore, whose wait an operator may interrupt.
- name: Remember the hold
  hosts: muster_members
  become: true
  gather_facts: false
  tasks:
    - name: Mark the members
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: hold

- name: Restore the first member
  hosts: muster_members[0]
  become: true
  gather_facts: false
  vars: *files
  tasks:
    - name: Restore the state
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: restore
      vars:
        coordinator_backup: "{{ restore_backup }}"
        coordinator_recovery_key: "{{ restore_key }}"

- name: Start the other members and the workers
  ansible.builtin.import_playbook: muster.cluster.site
