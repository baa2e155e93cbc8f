---
# Minimal systems lack the program with which `mount` connects to a server.
- name: Look for the client of NFS
  ansible.builtin.stat:
    path: /sbin/mount.nfs
    get_checksum: false
  register: store_nfs
- name: Install the client of NFS on Debian and Ubuntu
  ansible.builtin.apt:
    name: nfs-common
    update_cache: true
  when: not store_nfs.stat.exists and ansible_facts.os_family == 'Debian'
- name: Install the client of NFS on the RHEL family
  ansible.builtin.dnf:
    name: nfs-utils
  when: not store_nfs.stat.exists and ansible_facts.os_family == 'RedHat'
