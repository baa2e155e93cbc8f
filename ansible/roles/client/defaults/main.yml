---
# Accounts on this host that may use the cluster. Each gets a token of its own. An entry is a name,
# or {name: eva, role: operator}.
muster_client_users: [root]

# What those without a role of their own may do, see `muster role list`. A contributor changes only
# its own jobs.
muster_client_role: contributor

# How long the tokens are valid, or none. The playbook site renews one after half of that time.
muster_client_lifetime: 90d

# Name of the context.
muster_client_context: default
