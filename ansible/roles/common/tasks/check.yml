---
# Finds what would make the installation fail later, before anything changes.
- name: Check the names of the variables
  ansible.builtin.include_role:
    name: muster.cluster.settings
    tasks_from: names
  when: settings_warning is undefined
- name: Check the types of the variables
  ansible.builtin.include_role:
    name: muster.cluster.settings
    tasks_from: types
- name: Check the inventory
  ansible.builtin.assert:
    that:
      - muster_package == '' or muster_binary == ''
      - muster_member_addresses | length in [1, 3, 5, 7]
      - muster_member_addresses | unique | length == muster_member_addresses | length
    fail_msg: >-
      Set muster_package or muster_binary, not both. The group muster_members needs 1, 3 or 5 hosts with different
      addresses; it has {{ muster_member_addresses | length }}: {{ muster_member_addresses | join(', ') }}. An even
      number of members tolerates no more failures than one member less.
    quiet: true
- name: Check the operating system
  ansible.builtin.assert:
    that:
      - ansible_facts.os_family in ['Debian', 'RedHat']
      - ansible_facts.service_mgr == 'systemd'
      - ansible_facts.architecture in ['x86_64', 'aarch64']
    fail_msg: >-
      Muster needs Debian, Ubuntu or the RHEL family with systemd on x86_64 or aarch64. This host has
      {{ ansible_facts.distribution }} with {{ ansible_facts.service_mgr }} on {{ ansible_facts.architecture }}.
    quiet: true
- name: Compare the clock with that of the control machine
  # The time of the control machine is inserted right before the command runs.
  ansible.builtin.shell: echo $(($(date +%s) - {{ now().timestamp() | int }}))
  register: common_clock
  changed_when: false
  check_mode: false
- name: Check the clock
  ansible.builtin.assert:
    that: common_clock.stdout | int | abs <= muster_clock_difference
    fail_msg: >-
      The clock of this host differs by {{ common_clock.stdout }} s from that of the control machine. Synchronize it,
      for example with chrony.
    quiet: true
- name: Read the version of the program if a member or worker runs
  muster.cluster.command:
    cmd: systemctl --quiet is-active muster-coordinator muster-worker && muster --version
    shell: true
    optional: true
  register: common_running
  changed_when: false
  check_mode: false
- name: Require a version from which a rolling upgrade is possible
  ansible.builtin.assert:
    that: common_running.rc != 0 or common_running.stdout.split()[1] is version(settings_last_release, '>=')
    fail_msg: >-
      This host runs {{ common_running.stdout }}. {{ settings_upgrade_steps }}
    quiet: true
