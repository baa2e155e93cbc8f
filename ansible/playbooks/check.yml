---
# Shows the state of the cluster and changes nothing. It fails if the cluster does not work.
- name: Check the hosts
  hosts: muster_members:muster_workers
  become: true
  gather_subset: [min]
  roles:
    - muster.cluster.settings
  tasks:
    - name: Check the inventory, the system and the clock
      ansible.builtin.include_role:
        name: muster.cluster.common
        tasks_from: check
    - name: Check the daemons # noqa: command-instead-of-shell
      ansible.builtin.shell: "{{ settings_credentials }} exec muster doctor"
      register: doctor
      changed_when: false
      # 4: only warnings.
      failed_when: doctor.rc not in [0, 4]
      check_mode: false
    - name: Show the warnings
      ansible.builtin.debug:
        msg: "{{ doctor.stdout_lines | reject('match', '(ok|skipped) ') }}"
      when: doctor.rc != 0

- name: Check the cluster
  hosts: muster_members
  become: true
  gather_facts: false
  tasks:
    - name: Check the cluster
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: report
