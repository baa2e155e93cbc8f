---
# Fails if a member or worker runs a program from before the last release. The cluster knows the version of
# each running program, which may be older than the installed one.
- name: Ask for the members and the workers
  muster.cluster.command:
    cmd: muster {{ item }} --output json
  environment: "{{ settings_environment }}"
  loop: [cluster status, workers]
  register: coordinator_programs
  changed_when: false
  check_mode: false
  run_once: true
- name: Require a version from which a rolling upgrade is possible
  ansible.builtin.assert:
    that: coordinator_too_old | length == 0
    fail_msg: "{{ coordinator_too_old | join(', ') }}. {{ settings_upgrade_steps }}"
    quiet: true
  vars:
    coordinator_documents: "{{ coordinator_programs.results | map(attribute='stdout') | map('from_json') | list }}"
    coordinator_too_old: >-
      {{ coordinator_documents[0].members | muster.cluster.older_than(coordinator_documents[1].workers, settings_last_release) }}
