---
# Finds a member that answers. Sets coordinator_admin, the host on which commands for the cluster
# run, and coordinator_status. Both are empty if there is no cluster.
- name: Ask the members for the state of the cluster
  ansible.builtin.command: muster cluster status --output json
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_host }}"
  loop: "{{ groups['muster_members'] }}"
  loop_control:
    loop_var: coordinator_host
  register: coordinator_answers
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  # Without it, run_once makes an unreachable member fatal for all hosts of the play.
  ignore_errors: true
  check_mode: false
  run_once: true
- name: Choose a member
  ansible.builtin.set_fact:
    coordinator_admin: "{{ coordinator_answer.coordinator_host | default('') }}"
    coordinator_status: "{{ coordinator_answer.stdout | default('{}') | from_json }}"
  vars:
    coordinator_answer: >-
      {{ coordinator_answers.results | selectattr('rc', 'defined') | selectattr('rc', 'equalto', 0) | first | default({}) }}
