---
# Ansible drops a host that fails, and continues with the others. If it was a member, this ends the
# run for all hosts of the play. Members that were never reached do not count.
- name: Require that no member has failed
  ansible.builtin.assert:
    that: common_failed | length == 0
    fail_msg: >-
      A task has failed on {{ common_failed | join(', ') }}, so no member is started or restarted. Correct the error
      above, and run the playbook again.
    quiet: true
  vars:
    common_failed: >-
      {{ groups['muster_members'] | default([]) | select('in', ansible_play_hosts_all) | reject('in', ansible_play_hosts)
         | map('extract', hostvars) | selectattr('common_reached', 'defined') | map(attribute='inventory_hostname') | list }}
  run_once: true
