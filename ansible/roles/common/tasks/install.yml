---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ muster_package | muster.cluster.local_file(settings_inventory) }}"
    dest: "/var/cache/{{ muster_package | basename }}"
    mode: "0644"
  register: common_package
  when: muster_package != ''
# In check mode a new package was not copied, so apt and dnf cannot read it.
- name: Install the package on Debian and Ubuntu
  ansible.builtin.apt:
    deb: "/var/cache/{{ muster_package | basename }}"
    allow_downgrade: "{{ muster_downgrade }}"
  when:
    - muster_package != '' and ansible_facts.os_family == 'Debian'
    - not (ansible_check_mode and common_package is changed)
- name: Install the package on the RHEL family
  ansible.builtin.dnf:
    name: "/var/cache/{{ muster_package | basename }}"
    disable_gpg_check: true
    allow_downgrade: "{{ muster_downgrade }}"
  when:
    - muster_package != '' and ansible_facts.os_family == 'RedHat'
    - not (ansible_check_mode and common_package is changed)
# The module dnf ignores an older package without a message.
- name: Require that no later version is installed # noqa: command-instead-of-module
  ansible.builtin.shell: |
    rpm --quiet --query "$(rpm --query --package {{ ('/var/cache/' ~ muster_package | basename) | quote }})" && exit
    echo "A later version is already installed. To replace it, set muster_downgrade." >&2
    exit 1
  changed_when: false
  when: muster_package != '' and ansible_facts.os_family == 'RedHat'
- name: Copy the program
  ansible.builtin.copy:
    src: "{{ muster_binary | muster.cluster.local_file(settings_inventory) }}"
    dest: /usr/bin/muster
    mode: "0755"
    # Keeps the previous program if the new one cannot run on this machine.
    validate: "%s --version"
  register: common_binary
  when: muster_binary != ''
- name: Look for the program
  ansible.builtin.command: muster --version
  register: common_program
  changed_when: false
  failed_when: false
  check_mode: false
  when: muster_package == '' and muster_binary == ''
- name: Require the program
  ansible.builtin.assert:
    that: common_program is skipped or common_program.rc == 0
    fail_msg: >-
      This host has no /usr/bin/muster. Set muster_package or muster_binary to a path on the control machine.
    quiet: true
