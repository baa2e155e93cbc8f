---
- name: Check the setting
  ansible.builtin.assert:
    that: muster_store.url | default('') is match('(file|s3|gs|az)://.')
    fail_msg: >-
      Set muster_store, for example {url: "s3://training/muster"} or {url: "file:///srv/muster"} for a directory that
      all hosts mount.
    quiet: true
# systemd and the shell both read these files.
- name: Write the credentials
  ansible.builtin.copy:
    content: |
      # Written by Ansible, from muster_store_environment.
      {% for key, value in muster_store_environment.items() %}
      {{ key }}={{ value | string | quote }}
      {% endfor %}
    dest: "/etc/default/{{ item }}"
    owner: root
    group: muster
    mode: "0640"
  loop: "{{ ['muster-coordinator', 'muster-worker'] | select('in', store_daemons) }}"
  when: muster_store_environment | length > 0
  no_log: true
- name: Prepare the shared directory
  ansible.builtin.include_tasks: directory.yml
  when: store_directory != ''
