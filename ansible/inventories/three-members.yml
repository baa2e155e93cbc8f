---
# Three members on their own machines, and GPU workers. The cluster tolerates the failure of one
# member.
all:
  vars:
    ansible_user: admin
    muster_binary: /opt/muster/muster
    muster_store: {url: "file:///srv/muster/store"}
    muster_store_mount: {what: "nas:/export/muster", type: nfs4, options: "hard,noatime"}
  children:
    muster_members:
      hosts:
        c1: {ansible_host: 10.0.0.1}
        c2: {ansible_host: 10.0.0.2}
        c3: {ansible_host: 10.0.0.3}
    muster_workers:
      hosts:
        gpu[01:16]:
      vars:
        muster_worker_options: {pool: h100}
        muster_worker_labels: {rack: r1}
    muster_clients:
      hosts:
        login: {ansible_host: 10.0.0.20}
      vars:
        muster_client_users: [ana, ben]
    muster_monitoring:
      hosts:
        prometheus: {ansible_host: 10.0.0.21}
