---
# Lets the Prometheus of this host read the metrics of all members and workers, and gives it the
# alert rules. If Grafana is installed too, it gets the dashboard.
- name: Look for Prometheus
  ansible.builtin.stat:
    path: /usr/bin/prometheus
    get_checksum: false
  register: monitoring_program
- name: Refresh the lists of apt, which a new host may not have
  ansible.builtin.apt:
    update_cache: true
  when: monitoring_missing | bool and ansible_facts.os_family == 'Debian' and not ansible_check_mode
- name: Install Prometheus
  ansible.builtin.package:
    name: prometheus
    state: present
  when: monitoring_missing | bool and not ansible_check_mode
# In check mode a new host has no group, configuration or unit of Prometheus yet.
- name: Predict the installation
  ansible.builtin.debug:
    msg: Prometheus would be installed and configured.
  changed_when: true
  when: monitoring_missing | bool and ansible_check_mode
- name: Configure Prometheus
  ansible.builtin.include_tasks: configure.yml
  when: not (monitoring_missing | bool and ansible_check_mode)
