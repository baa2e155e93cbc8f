---
# Configures and starts members. In a play of your own, set `serial: 1`: the cluster stops if a
# majority of its members is restarted at once. The playbook site configures all members first, starts
# the stopped ones together with resume.yml, and then handles one after another.
- name: Configure the member
  ansible.builtin.import_tasks: configure.yml
- name: Start the member
  ansible.builtin.import_tasks: start.yml
