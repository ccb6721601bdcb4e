# This policy is for people who use commands with --consul, such as hypercore cluster metrics --consul.

# Read the agent's datacenter. This rule is not needed with --datacenter or CONSUL_DATACENTER.
agent_prefix "" { policy = "read" }

node_prefix "" { policy = "read" }

service "ibrl-beacon" { policy = "read" }

# "list" allows reading all keys at once, even if Consul sets acl.enable_key_list_policy.
key_prefix "ibrl/v1/" { policy = "list" }
