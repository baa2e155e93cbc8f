---
- name: List the tokens
  ansible.builtin.import_tasks: tokens.yml
- name: Warn about tokens that do not fit the inventory
  ansible.builtin.debug:
    msg: "{{ client_lines }}"
  register: client_warning
  vars:
    client_lines: >-
      {{ (client_tokens.stdout | from_json).tokens | muster.cluster.token_warnings(
           client_listed, client_contexts | default({'recorded': {}, 'is_first': true}), muster_client_lifetime)
         + (client_contexts.notes | default([]) + client_completed.notes | default([])) | unique
           | map('regex_replace', '^', 'WARNING: ') | list }}
  when: client_lines | length > 0
