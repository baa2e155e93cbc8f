---
- name: Require a member that answers
  ansible.builtin.include_tasks: require.yml
- name: Ask for the state of members and workers
  ansible.builtin.command: "muster {{ item }}"
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  loop: [cluster check, cluster status, workers]
  register: coordinator_report
  changed_when: false
  # 4: the cluster works, but something is wrong.
  failed_when: coordinator_report.rc not in [0, 4]
  check_mode: false
  run_once: true
- name: Show the state
  ansible.builtin.debug:
    msg: "{{ coordinator_report.results | map(attribute='stdout_lines') | flatten + coordinator_report.results[0].stderr_lines }}"
  run_once: true
