# This policy is for one token that all IBRL sidecars in {{datacenter}} share. Each node can then overwrite the data of all
# others (SECURITY.md). Never add the placer's rules: they would cover the sessions of every node, and so all their locks.

# Read the agent's node name and Serf queues. This also opens the log of each agent that the token's holder can reach.
agent_prefix "" { policy = "read" }

# Read members, nodes, coordinates and health checks.
node_prefix "" { policy = "read" }

# Register the sidecar's service and check, and read those of the other sidecars.
service "ibrl-beacon" { policy = "write" }

# Read the records and pinned keys of all nodes.
key_prefix "ibrl/v1/" { policy = "list" }

# Write the records, traffic reports, pinned key and key rotations of any node.
key_prefix "ibrl/v1/nodes/" { policy = "write" }
key_prefix "ibrl/v1/usage/{{datacenter}}/" { policy = "write" }
key_prefix "ibrl/v1/pins/{{datacenter}}/" { policy = "write" }
key_prefix "ibrl/v1/rotations/{{datacenter}}/" { policy = "write" }

# Record the incidents.
key_prefix "ibrl/v1/incidents/{{datacenter}}/" { policy = "write" }

# Send new values as user events, between two writes to Consul.
event "ibrl" { policy = "write" }
