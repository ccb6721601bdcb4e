# This policy is for the IBRL sidecar on {{node}} in {{datacenter}}. Each node gets its own policy and token.
# The prefixes of a node end in /, so that the rules of node-1 do not apply to node-10.

# Read the agent's node name and Serf queues (/v1/agent/self).
agent "{{node}}" { policy = "read" }

# Read members, nodes, coordinates and health checks.
node_prefix "" { policy = "read" }

# Register the sidecar's service and check, and read those of the other sidecars.
service "ibrl-beacon" { policy = "write" }

# Read the records and pinned keys of all nodes. "list" allows reading all keys at once, even if Consul sets acl.enable_key_list_policy.
key_prefix "ibrl/v1/" { policy = "list" }

# Write this node's workloads and links.
key_prefix "ibrl/v1/nodes/{{node}}/" { policy = "write" }

# Write this node's traffic reports.
key_prefix "ibrl/v1/usage/{{datacenter}}/{{node}}/" { policy = "write" }

# Pin this node's key, once. Consul has no create-only permission, so the token can also change it (SECURITY.md).
key "ibrl/v1/pins/{{datacenter}}/{{node}}" { policy = "write" }

# Write this node's key rotations.
key_prefix "ibrl/v1/rotations/{{datacenter}}/{{node}}/" { policy = "write" }

# Record the incidents, while this sidecar is their one writer. It can then forge or withhold them (SECURITY.md).
key_prefix "ibrl/v1/incidents/{{datacenter}}/" { policy = "write" }

# Send new values as user events, between two writes to Consul.
event "ibrl" { policy = "write" }
