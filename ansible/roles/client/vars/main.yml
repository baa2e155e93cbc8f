---
# The role of each account of this host.
client_roles: "{{ muster_client_users | muster.cluster.user_roles(muster_client_role) }}"
# The roles of each account on all client hosts. hostvars lacks the defaults of a role.
client_others: "{{ groups['muster_clients'] | default([]) | reject('equalto', inventory_hostname) | list }}"
client_listed: >-
  {{ (client_others | map('extract', hostvars) | map(attribute='muster_client_users', default=muster_client_users)
      | zip(client_others | map('extract', hostvars) | map(attribute='muster_client_role', default=muster_client_role))
      | list + [[muster_client_users, muster_client_role]]) | muster.cluster.listed_roles }}
# The user of each token, by its ID.
client_issued: "{{ (client_tokens.stdout | from_json).tokens | items2dict('id', 'user') }}"
