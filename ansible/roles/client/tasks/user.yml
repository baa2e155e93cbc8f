---
- name: List the tokens
  ansible.builtin.import_tasks: tokens.yml
- name: Update the contexts
  muster.cluster.contexts:
    accounts: "{{ client_roles | list }}"
    addresses: "{{ muster_member_addresses }}"
    name: "{{ muster_client_context }}"
    ca: "{{ client_ca.content | b64decode }}"
    issued: "{{ client_issued }}"
    restored: "{{ hostvars[groups['muster_members'][0]].coordinator_restored is defined }}"
  register: client_contexts
- name: Compare the tokens with the inventory
  ansible.builtin.set_fact:
    client_plan: "{{ client_planned }}"
  vars:
    client_planned: >-
      {{ (client_tokens.stdout | from_json).tokens
         | muster.cluster.token_plan(client_roles, client_listed, client_contexts, muster_client_lifetime) }}
  changed_when: ansible_check_mode and client_planned.values() | select | list | length > 0
- name: Revoke the tokens of accounts that have left
  muster.cluster.command:
    cmd: muster token revoke {{ item }} --output json
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  loop: "{{ client_plan.revoke }}"
  register: client_revocation
  changed_when: client_revocation.rc == 0
  # Another host with the same homes may have revoked it.
  failed_when: client_revocation.rc != 0 and 'TOKEN_NOT_FOUND' not in client_revocation.stdout
  when: not ansible_check_mode
# The old token then allows nothing. Its revocation would also end the stored jobs that it has set up.
- name: Take the former role from accounts that have another one
  muster.cluster.command:
    cmd: muster role revoke {{ item.user | quote }} {{ item.role | quote }}
  environment: "{{ settings_environment }}"
  delegate_to: "{{ coordinator_admin }}"
  loop: "{{ client_plan.former_roles }}"
  changed_when: true
  when: not ansible_check_mode
- name: Give new tokens to the accounts that need one
  when: client_plan.create | length > 0 and not ansible_check_mode
  block:
    - name: Create a token for the account
      muster.cluster.command:
        cmd: muster token create --user {{ item | quote }} --role {{ client_roles[item] | quote }} --ttl {{ muster_client_lifetime }}
        optional: true
      environment: "{{ settings_environment }}"
      delegate_to: "{{ coordinator_admin }}"
      loop: "{{ client_plan.create }}"
      register: client_token
      changed_when: true
      no_log: true
    - name: Write the context
      muster.cluster.contexts:
        accounts: "{{ client_token.results | rejectattr('rc') | map(attribute='item') | list }}"
        addresses: "{{ muster_member_addresses }}"
        name: "{{ muster_client_context }}"
        ca: "{{ client_ca.content | b64decode }}"
        tokens: "{{ client_token.results | rejectattr('rc') | items2dict('item', 'stdout') }}"
      register: client_completed
    # The task that creates them hides its messages too.
    - name: Require the tokens
      ansible.builtin.assert:
        that: client_refused | length == 0
        fail_msg: >-
          The cluster has refused a token.
          {% for refused in client_refused %}For {{ refused.item }}: {{ refused.stderr }} {% endfor %}
        quiet: true
      vars:
        client_refused: "{{ client_token.results | selectattr('rc') | list }}"
