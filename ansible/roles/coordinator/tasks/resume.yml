---
# Starts a member that has data and does not run. It does not wait for the others: start.yml does.
- name: Start the stopped member
  ansible.builtin.include_role:
    name: muster.cluster.common
    tasks_from: service
  vars:
    common_service: muster-coordinator
    common_state: started
  when: coordinator_action == 'start'
