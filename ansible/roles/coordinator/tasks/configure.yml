---
# Writes all files. A running member does not read them yet.
- name: Write the configuration
  ansible.builtin.template:
    src: coordinator.toml.j2
    dest: /etc/muster/coordinator.toml
    owner: root
    group: muster
    mode: "0640"
    validate: muster coordinator --config %s --check-config
  register: coordinator_files
- name: Give the unit access to the store
  ansible.builtin.include_role:
    name: muster.cluster.store
    tasks_from: unit
  vars:
    store_service: muster-coordinator
- name: Compare the running member with its files
  muster.cluster.unit_info:
    name: muster-coordinator.service
    # A change of these files needs a restart.
    files:
      - /usr/bin/muster
      - /etc/muster/coordinator.toml
      - /etc/default/muster-coordinator
      - /usr/lib/systemd/system/muster-coordinator.service
      - /etc/systemd/system/muster-coordinator.service.d/ansible.conf
    data:
      - "{{ coordinator_data }}/member.toml"
      # Written at the end of the first start, so an interrupted one is completed.
      - /root/.config/muster/contexts.toml
  register: coordinator_unit
# A host that was a member before has the context of root already.
- name: Look for the settings of an interrupted first start
  ansible.builtin.stat:
    path: /run/systemd/system/muster-coordinator.service.d/first-start.conf
    get_checksum: false
  register: coordinator_first_start
