---
# Installs the cluster, adds new hosts, and applies changes of the inventory. Repeat it at any time.
- name: Prepare the hosts
  hosts: muster_members:muster_workers
  become: true
  gather_subset: [min]
  roles:
    - muster.cluster.common
    - muster.cluster.store

- name: Configure the members
  hosts: muster_members
  become: true
  gather_facts: false
  pre_tasks:
    - name: Stop if a member has failed
      ansible.builtin.import_role:
        name: muster.cluster.common
        tasks_from: members
  roles:
    - muster.cluster.backup
  tasks:
    - name: Write the configuration
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: configure

- name: Continue only if no member has failed
  hosts: muster_members:muster_workers:muster_clients:muster_monitoring
  gather_facts: false
  tasks:
    - name: Stop if a member has failed
      ansible.builtin.import_role:
        name: muster.cluster.common
        tasks_from: members

# The next play waits for all members after each one, so none of them may still be stopped.
- name: Start stopped members that have data, all at once
  hosts: muster_members
  become: true
  gather_facts: false
  max_fail_percentage: 0
  tasks:
    - name: Start the member if it is stopped
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: resume
    - name: Find the leader, which is restarted last
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: order

- name: Start new members and those with old files, one after another
  hosts: muster_members_in_order
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Start the member
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: start

- name: Configure the workers and start new ones
  hosts: muster_workers
  become: true
  gather_facts: false
  roles:
    - muster.cluster.worker

- name: Restart agents with old files, first one, then more at a time
  hosts: muster_workers
  become: true
  gather_facts: false
  serial: [1, "25%"]
  max_fail_percentage: 0
  tasks:
    - name: Restart the agent
      ansible.builtin.include_role:
        name: muster.cluster.worker
        tasks_from: restart

- name: Import the topology
  hosts: muster_members
  become: true
  gather_facts: false
  tasks:
    - name: Import the file
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: topology
      when: muster_topology_file | default('') != ''

- name: Give people access
  hosts: muster_clients
  become: true
  gather_subset: [min]
  roles:
    - muster.cluster.client

- name: Connect Prometheus
  hosts: muster_monitoring
  become: true
  gather_subset: [min]
  roles:
    - muster.cluster.monitoring
