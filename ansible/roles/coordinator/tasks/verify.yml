---
# Copies the backup and the recovery key to this host for restore.yml, and checks them.
- name: Delete the files of an interrupted run
  ansible.builtin.file:
    path: /var/lib/muster/restore
    state: absent
- name: Create a directory for the backup
  ansible.builtin.file:
    path: /var/lib/muster/restore
    state: directory
    mode: "0700"
- name: Copy the backup
  ansible.builtin.copy:
    src: "{{ coordinator_backup | muster.cluster.local_file(settings_inventory) }}"
    dest: /var/lib/muster/restore/state.backup
    mode: "0600"
  when: coordinator_backup != ''
- name: Copy the recovery key
  ansible.builtin.copy:
    src: "{{ coordinator_recovery_key | muster.cluster.local_file(settings_inventory) }}"
    dest: /var/lib/muster/restore/recovery-key
    mode: "0600"
  no_log: true
  when: coordinator_recovery_key != ''
- name: Require a backup that can be restored
  block:
    - name: Check the backup
      muster.cluster.command:
        cmd: >-
          {{ '' if coordinator_backup else settings_credentials }}
          muster cluster restore {{ coordinator_backup_source }} --verify-only
          {{ '--recovery-key /var/lib/muster/restore/recovery-key' if coordinator_recovery_key else '' }}
        shell: true
      environment:
        MUSTER_CONFIG_DIR: /var/lib/muster/restore
      register: coordinator_verified
      changed_when: false
    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ coordinator_verified.stderr | muster.cluster.restore_report }}"
      when: not ansible_check_mode
  rescue:
    - name: Delete the copies
      ansible.builtin.file:
        path: /var/lib/muster/restore
        state: absent
    - name: Report the reason
      ansible.builtin.fail:
        msg: >-
          {{ coordinator_backup or 'The backups in the store' }} cannot be restored. The data of the old cluster is unchanged.
          {{ coordinator_verified.stderr | default('') }}
