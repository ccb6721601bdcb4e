# This policy is for the token that the controllers in {{datacenter}} share (hypercore controller). They need no other.

# Read the datacenter from the agent of any client. This also opens the log of each agent that the token's holder can reach.
agent_prefix "" { policy = "read" }

# Read members, nodes and health checks.
node_prefix "" { policy = "read" }

# Read the sidecars' service, and find the instances of any service that a policy names.
service_prefix "" { policy = "read" }

# Read the records and pinned keys of all nodes, and the values that they send between two writes.
key_prefix "ibrl/v1/" { policy = "list" }
event "ibrl" { policy = "read" }

# Hold locks with sessions of a catalog node without an agent. SECURITY.md has the risk for real nodes.
node "hypercore-ibrl-controller" { policy = "write" }
session "hypercore-ibrl-controller" { policy = "write" }

# Write the locks, and the records of --nomad-eligibility.
key_prefix "ibrl/v1/placement/{{datacenter}}/" { policy = "write" }

# Store signed decisions and policies. The token can also delete them.
key_prefix "ibrl/v1/decisions/" { policy = "write" }
key_prefix "ibrl/v1/policies/" { policy = "write" }
