---
# As find.yml, but fails if no member answers.
- name: Find a member that answers
  ansible.builtin.include_tasks: find.yml
- name: Require a member that answers
  ansible.builtin.assert:
    that: coordinator_admin != ''
    fail_msg: >-
      No member answers, or there is no majority of them.
      {{ coordinator_answers.results | map(attribute='stderr', default='') | select | first | default('') }}
    quiet: true
