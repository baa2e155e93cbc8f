---
# The new agent would refuse a shim that is too old, and the tasks of that shim would end with their leases.
- name: Require that the new program accepts the configuration and can take over the tasks
  muster.cluster.command:
    cmd: muster worker --config /etc/muster/worker.toml --check-config
  changed_when: false
  when: worker_action == 'restart'
- name: Restart the agent, whose tasks continue
  ansible.builtin.include_role:
    name: muster.cluster.common
    tasks_from: service
  vars:
    common_service: muster-worker
    common_state: restarted
  when: worker_action == 'restart'
