---
# Lets the accounts in muster_client_users use the cluster with the `muster` command.
- name: Install Muster
  ansible.builtin.include_role:
    name: muster.cluster.common
    tasks_from: install
# By name, because SSSD does not list the accounts of a directory service.
- name: Read the accounts
  ansible.builtin.command: getent passwd {{ item | quote }}
  loop: "{{ client_roles | list }}"
  register: client_accounts
  changed_when: false
  # 2: no such account.
  failed_when: client_accounts.rc not in [0, 2]
  check_mode: false
- name: Require the accounts
  ansible.builtin.assert:
    that: client_missing | length == 0
    fail_msg: >-
      This host has no account {{ client_missing | join(', ') }}. Create it, or change muster_client_users.
    quiet: true
  vars:
    client_missing: "{{ client_accounts.results | selectattr('rc') | map(attribute='item') | list }}"
- name: Find a member that answers
  ansible.builtin.include_role:
    name: muster.cluster.coordinator
    tasks_from: find
- name: Read the CA of the cluster
  ansible.builtin.slurp:
    src: "{{ settings_ca }}"
  delegate_to: "{{ coordinator_admin or inventory_hostname }}"
  register: client_ca
  when: coordinator_admin != ''
- name: Look for the program, which a new host does not have in check mode
  ansible.builtin.stat:
    path: /usr/bin/muster
    get_checksum: false
  register: client_program
  when: ansible_check_mode
- name: Write the context of each account
  ansible.builtin.include_tasks: user.yml
  when: coordinator_admin != '' and (not ansible_check_mode or client_program.stat.exists)
- name: Warn about what an operator has to decide
  ansible.builtin.include_tasks: role.yml
  when: coordinator_admin != ''
