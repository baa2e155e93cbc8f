---
# Creates the data directory of the first member from the backup that verify.yml has checked. The
# playbook site starts it afterwards.
- name: Keep an old recovery key
  ansible.builtin.import_tasks: old_key.yml
- name: Create the new cluster
  block:
    - name: Restore the state
      # What root creates in a shared store must be writable for the group, to which the members belong.
      muster.cluster.command:
        cmd: >-
          {{ settings_credentials }}
          umask 002 && muster cluster restore {{ coordinator_backup_source }} --output json
          --data-dir {{ coordinator_data }} --listen {{ coordinator_listen }} --advertise {{ coordinator_address }}
          --store-url {{ coordinator_store_url | quote }}
          {{ '--recovery-key /var/lib/muster/restore/recovery-key' if coordinator_recovery_key else '' }}
          {{ '--take-over-store' if coordinator_take_over_store | bool else '' }}
          {{ '--workers-are-off' if coordinator_workers_are_off | bool else '' }}
          {{ '--revoke-tokens' if coordinator_revoke_tokens | bool else '' }}
          {{ '--keep-tokens' if coordinator_keep_tokens | bool else '' }}
          {{ '--hold' if coordinator_hold | bool else '' }}
        shell: true
        warn: false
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
- name: Show the report of the restore
  ansible.builtin.debug:
    msg: "{{ coordinator_restored.stderr | muster.cluster.restore_report }}"
  register: coordinator_restore_report
  when: not ansible_check_mode
- name: Stop if the store is not the old one
  when:
    - not ansible_check_mode
    # It is null for a backup of 0.1.0, whose store cannot be recognised.
    - (coordinator_restored | muster.cluster.document).store_found | default(none) is not true
    - not coordinator_other_store | bool
  block:
    # The playbook site would start the member with it.
    - name: Delete the restored data and the copies
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: ["{{ coordinator_data }}", /var/lib/muster/restore]
    - name: Report the store
      ansible.builtin.fail:
        msg: >-
          {{ muster_store.url }} is not the store of the old cluster or a copy, or this host cannot read it. No member was
          started, because tasks would lose their checkpoints. Correct muster_store or copy the old store there, and repeat
          the playbook. If the old store is lost, an earlier restore has taken it over, or the backup is of 0.1.0, add
          -e other_store=true. The daemons of this inventory are stopped, and their data is in
          /var/lib/muster/*.before-TIME. To go back, remove that suffix, and start them.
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
