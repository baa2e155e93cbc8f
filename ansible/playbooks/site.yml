---
# Installs the cluster, adds new hosts, and applies changes of the inventory. Repeat it at any time.
# It ends with a summary. The tags select parts: daemons, topology, gateways, clients, monitoring, report.
#   ansible-playbook muster.cluster.site --tags clients
#
# Roles are included, because Ansible checks the variables of a listed role even if its tag is not selected.
- name: Check the variables
  # A list of these groups would cause a warning for each one that the inventory lacks.
  hosts: ~^muster_(members|workers|gateways|clients|monitoring)$
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check the names of the variables
      ansible.builtin.include_role:
        name: muster.cluster.settings
        tasks_from: names
        apply: {tags: always}
      tags: always
    - name: Look for the file of the topology
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: topology_file
        apply: {tags: topology}
      tags: topology
      when: "'muster_members' in group_names"

- name: Prepare the hosts
  hosts: muster_members:muster_workers
  tags: daemons
  become: true
  gather_subset: [min]
  tasks:
    - name: Install Muster
      ansible.builtin.include_role:
        name: muster.cluster.common
    - name: Prepare the store
      ansible.builtin.include_role:
        name: muster.cluster.store

- name: Configure the members
  hosts: muster_members
  tags: daemons
  become: true
  gather_facts: false
  pre_tasks:
    - name: Stop if a member has failed
      ansible.builtin.import_role:
        name: muster.cluster.common
        tasks_from: members
  tasks:
    - name: Set up the nightly backup
      ansible.builtin.include_role:
        name: muster.cluster.backup
    - name: Write the configuration
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: configure

- name: Continue only if no member has failed
  hosts: ~^muster_(members|workers|gateways|clients|monitoring)$
  tags: daemons
  gather_facts: false
  tasks:
    - name: Stop if a member has failed
      ansible.builtin.import_role:
        name: muster.cluster.common
        tasks_from: members

# The next play waits for all members after each one, so none of them may still be stopped.
- name: Start stopped members that have data, all at once
  hosts: muster_members
  tags: daemons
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
  hosts: "{{ 'muster_members_in_order' if 'muster_members_in_order' in groups | default([]) else '!all' }}"
  tags: daemons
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
  tags: daemons
  become: true
  gather_facts: false
  tasks:
    - name: Configure the worker
      ansible.builtin.include_role:
        name: muster.cluster.worker

- name: Restart agents with old files, first one, then more at a time
  hosts: muster_workers
  tags: daemons
  become: true
  gather_facts: false
  serial: [1, "25%"]
  max_fail_percentage: 0
  tasks:
    - name: Restart the agent
      ansible.builtin.include_role:
        name: muster.cluster.worker
        tasks_from: restart

# After the workers, because an upgrade ends with the last of them.
- name: Fetch the recovery key
  hosts: muster_members
  tags: daemons
  become: true
  gather_facts: false
  tasks:
    - name: Copy the key to the control machine
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: fetch_key

- name: Import the topology
  hosts: muster_members
  tags: topology
  become: true
  gather_facts: false
  tasks:
    - name: Import the file
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: topology
      when: muster_topology_file | default('') != ''

- name: Start the gateways, one after another
  hosts: "{{ 'muster_gateways' if 'muster_gateways' in groups | default([]) else '!all' }}"
  tags: gateways
  become: true
  gather_subset: [min]
  serial: 1
  tasks:
    - name: Ask whether the cluster may be a test
      ansible.builtin.include_role:
        name: muster.cluster.coordinator
        tasks_from: held
    - name: Install Muster
      ansible.builtin.include_role:
        name: muster.cluster.common
      when: not coordinator_held | bool
    - name: Start the gateway
      ansible.builtin.include_role:
        name: muster.cluster.gateway
      when: not coordinator_held | bool

# Ansible ends a playbook if all hosts of a play fail. A member is listed, so that the summary follows.
- name: Give people access
  hosts: muster_clients:muster_members[0]
  tags: clients
  become: true
  gather_facts: false
  tasks:
    - name: Set up a host of people
      when: "'muster_clients' in group_names"
      block:
        - name: Gather the facts
          ansible.builtin.setup:
            gather_subset: [min]
        - name: Ask whether the cluster may be a test
          ansible.builtin.include_role:
            name: muster.cluster.coordinator
            tasks_from: held
        - name: Write the contexts
          ansible.builtin.include_role:
            name: muster.cluster.client
          when: not coordinator_held | bool

- name: Connect Prometheus
  hosts: muster_monitoring:muster_members[0]
  tags: monitoring
  become: true
  gather_facts: false
  tasks:
    - name: Set up a host of Prometheus
      when: "'muster_monitoring' in group_names"
      block:
        - name: Gather the facts
          ansible.builtin.setup:
            gather_subset: [min]
        - name: Ask whether the cluster may be a test
          ansible.builtin.include_role:
            name: muster.cluster.coordinator
            tasks_from: held
        - name: Configure Prometheus
          ansible.builtin.include_role:
            name: muster.cluster.monitoring
          when: not coordinator_held | bool

- name: Report the state
  hosts: ~^muster_(members|workers|gateways|clients|monitoring)$
  tags: report
  become: true
  gather_facts: false
  tasks:
    - name: Check the hosts and the cluster
      ansible.builtin.include_role:
        name: muster.cluster.report
