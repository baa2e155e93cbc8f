---
# Machines of your own, with an S3 server of your own such as Ceph, MinIO or SeaweedFS. Create the
# bucket first. The file has credentials, so encrypt it: ansible-vault encrypt FILE
all:
  vars:
    ansible_user: admin
    muster_binary: /opt/muster/muster
    muster_store: {url: "s3://training/muster", endpoint: "http://10.0.0.9:9000"}
    # No instance role provides them here.
    muster_store_environment:
      AWS_ACCESS_KEY_ID: your-access-key
      AWS_SECRET_ACCESS_KEY: your-secret-key
  children:
    muster_members:
      hosts:
        c1: {ansible_host: 10.0.0.1}
        c2: {ansible_host: 10.0.0.2}
        c3: {ansible_host: 10.0.0.3}
    # In a range of their own, 10.0.0.64/26, so that one rule of the firewall lets gangs connect.
    muster_workers:
      hosts:
        gpu01: {ansible_host: 10.0.0.65}
        gpu02: {ansible_host: 10.0.0.66}
    muster_clients:
      hosts:
        login: {ansible_host: 10.0.0.20}
      vars:
        muster_client_users: [ana, ben, {name: eva, role: operator}]
    muster_monitoring:
      hosts:
        prometheus: {ansible_host: 10.0.0.21}
    muster_gateways:
      hosts:
        gw1: {ansible_host: 10.0.0.30}
