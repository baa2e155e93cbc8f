---
- name: List the tokens
  ansible.builtin.command: muster token list --output json
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  register: client_tokens
  changed_when: false
  check_mode: false
- name: Warn about tokens with another role
  ansible.builtin.debug:
    msg: >-
      WARNING: no token of {{ item }} has the role {{ muster_client_role }}, because a token keeps its role. To apply
      muster_client_role, run `muster token revoke {{ client_valid | map(attribute='id') | join(' ') }}` on a member, and
      then this playbook again.
  loop: "{{ muster_client_users }}"
  vars:
    client_valid: >-
      {{ (client_tokens.stdout | from_json).tokens | selectattr('user', 'equalto', item)
         | selectattr('state', 'equalto', 'valid') | rejectattr('login') | list }}
  when: client_valid | length > 0 and muster_client_role not in client_valid | map(attribute='role')
