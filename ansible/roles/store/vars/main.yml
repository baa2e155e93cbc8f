---
# Directory of a file:// store, else empty.
store_directory: "{{ (muster_store.url | regex_replace('^file://', '')) if muster_store.url.startswith('file://') else '' }}"
# Name of the mount unit, as systemd-escape --path prints it.
store_unit: "{{ store_directory.strip('/') | replace('-', '\\x2d') | replace('/', '-') }}.mount"
# The daemons of this host.
store_daemons: >-
  {{ (['muster-coordinator'] if inventory_hostname in groups['muster_members'] | default([]) else [])
     + (['muster-worker'] if inventory_hostname in groups['muster_workers'] | default([])
        or inventory_hostname not in groups['muster_members'] | default([]) else []) }}
# The files with their credentials.
store_files: "{{ store_daemons | map('regex_replace', '^', '/etc/default/') | list }}"
