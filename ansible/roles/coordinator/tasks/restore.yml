---
# Creates the data directory of the first member from the backup that verify.yml has copied. The
# playbook site starts it afterwards.
- name: Create the new cluster
  block:
    - name: Restore the state
      # What root creates in a shared store must be writable for the group, to which the members belong.
      ansible.builtin.shell: >-
        {{ settings_credentials }}
        umask 002 && muster cluster restore /var/lib/muster/restore/state.backup --output json
        --data-dir {{ coordinator_data }} --listen {{ coordinator_listen }} --advertise {{ coordinator_address }}
        --store-url {{ coordinator_store_url | quote }}
        {{ '--take-over-store' if take_over_store | default(false) | bool else '' }}
        {{ '--recovery-key /var/lib/muster/restore/recovery-key' if coordinator_recovery_key else '' }}
        {{ '--workers-are-off' if workers_are_off | default(false) | bool else '' }}
      environment:
        MUSTER_CONFIG_DIR: /var/lib/muster/restore
      register: coordinator_restored
      changed_when: true
  rescue:
    - name: Delete the copies
      ansible.builtin.file:
        path: /var/lib/muster/restore
        state: absent
    - name: Report the reason
      ansible.builtin.fail:
        msg: >-
          The restore has failed. {{ coordinator_reason }}
          {{ 'Only if the old cluster does not run any more, repeat the playbook with -e take_over_store=true.'
             if '--take-over-store' in coordinator_reason else '' }}
      vars:
        coordinator_reason: "{{ coordinator_restored.stderr | default('') }} {{ coordinator_restored.stdout | default('') }}"
- name: Give the data to the user of the member
  ansible.builtin.file:
    path: "{{ coordinator_data }}"
    owner: muster
    group: muster
    mode: "u=rwX,g=,o="
    recurse: true
- name: Delete the copy of the backup
  ansible.builtin.file:
    path: /var/lib/muster/restore
    state: absent
- name: Wait until no task of the old cluster can run
  ansible.builtin.pause:
    seconds: "{{ (coordinator_restored.stdout | from_json).old_tasks_run_for_seconds | int }}"
  when: not ansible_check_mode and (coordinator_restored.stdout | from_json).old_tasks_run_for_seconds | int > 0
