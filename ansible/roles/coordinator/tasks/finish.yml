---
# A new member has the secrets and the CA of the cluster only after it has joined.
- name: Wait for the CA of the cluster
  ansible.builtin.wait_for:
    path: "{{ settings_ca }}"
    timeout: 120
    msg: The member has not joined the cluster. The command `journalctl -u muster-coordinator` on this host shows the reason.
  when: coordinator_action != 'restart'
- name: Create the context of the member, which the playbooks and the backup use
  muster.cluster.command:
    cmd: >-
      runuser -u muster -- muster context create --from-data-dir {{ coordinator_data }}
      --address {{ coordinator_addresses }}
  environment: "{{ settings_environment }}"
  changed_when: true
  when: coordinator_action != 'restart'
- name: Wait until all members take part
  muster.cluster.command:
    cmd: muster cluster wait --healthy --timeout {{ muster_coordinator_timeout }}
  environment: "{{ settings_environment }}"
  register: coordinator_healthy
  changed_when: false
  # The command ends at once while this member does not listen yet.
  until: coordinator_healthy.rc != 3
  retries: 60
  delay: 1
# These steps are last, because configure.yml recognises an interrupted start by their files.
- name: Delete the settings of the first start
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/muster/join-token
    - /run/systemd/system/muster-coordinator.service.d/first-start.conf
- name: Let systemd forget them
  ansible.builtin.systemd_service:
    daemon_reload: true
- name: Create a context for root
  muster.cluster.command:
    cmd: >-
      muster context create --from-data-dir {{ coordinator_data }}
      --address {{ coordinator_addresses }}
  changed_when: true
  when: coordinator_action != 'restart'
