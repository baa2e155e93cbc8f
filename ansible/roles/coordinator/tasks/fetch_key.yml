---
# Copies the recovery key to the control machine, and shows that copy to the cluster. The member keeps its file,
# because a control machine can be a container that is deleted after the run.
- name: Find a member that answers
  ansible.builtin.include_tasks: find.yml
- name: Fetch a key of which the cluster knows no copy
  when: not ansible_check_mode and coordinator_status.recovery_key | default('') == 'unconfirmed'
  vars:
    # Ansible would resolve a relative path against the directory of the playbook.
    coordinator_keys: "{{ muster_recovery_key_directory | ansible.builtin.expanduser | ansible.builtin.realpath }}"
    coordinator_key_copy: "{{ coordinator_keys }}/{{ coordinator_status.cluster_id }}"
  block:
    - name: Read the recovery key, which only the first member has
      ansible.builtin.slurp:
        src: "{{ coordinator_data }}/recovery-key"
      register: coordinator_key
      failed_when: false
      no_log: true
    - name: Keep it on the control machine
      when: coordinator_key.content is defined
      delegate_to: localhost
      become: false
      vars:
        # Also if the inventory sets it for all hosts.
        ansible_become: false
      block:
        - name: Create the directory of the keys if it is missing
          ansible.builtin.file:
            path: "{{ coordinator_keys }}"
            state: directory
            mode: "0700"
          when: coordinator_keys is not directory
        - name: Keep the key out of git
          ansible.builtin.lineinfile:
            path: "{{ coordinator_keys }}/.gitignore"
            line: /{{ coordinator_status.cluster_id }}
            create: true
            mode: "0600"
        - name: Write the key
          ansible.builtin.copy:
            content: "{{ coordinator_key.content | b64decode }}"
            dest: "{{ coordinator_key_copy }}"
            mode: "0600"
            force: false
          no_log: true
    # If the key was replaced since, this fails, and the summary still has the fault.
    - name: Confirm the copy
      muster.cluster.command:
        cmd: muster cluster secure key-copy --recovery-key -
        stdin: "{{ lookup('ansible.builtin.file', coordinator_key_copy) }}"
        optional: true
      environment: "{{ settings_environment }}"
      register: coordinator_key_confirmed
      changed_when: coordinator_key_confirmed.rc == 0
      no_log: true
      when: coordinator_key.content is defined and not coordinator_is_control_machine | bool
      vars:
        coordinator_is_control_machine: >-
          {{ ansible_connection | default('') == 'local'
             or ansible_host | default(inventory_hostname) in ['localhost', '127.0.0.1', '::1'] }}
    - name: Name the copy
      ansible.builtin.debug:
        msg: The recovery key is in {{ coordinator_key_copy }} on the control machine. Keep it safe, because a restore needs it.
      when: coordinator_key.content is defined
