# This policy is for people who use hypercore policy put and remove, hypercore trust allow, pin and unpin, hypercore silence add and remove, or hypercore cluster pause and resume. They also need the reader's policy, consul-reader.hcl.tpl.

# Store and remove policies, which decide where jobs run.
key_prefix "ibrl/v1/policies/" { policy = "write" }

# Find the instances of the service that a policy names.
service_prefix "" { policy = "read" }

# Write the allow-list. Sidecars accept it only with an operator's signature.
key_prefix "ibrl/v1/trust/{{datacenter}}/" { policy = "write" }

# Write the pinned key of any node. A reader that has not seen the node before trusts what is stored here (SECURITY.md).
key_prefix "ibrl/v1/pins/{{datacenter}}/" { policy = "write" }

# Add and remove silences. A person who only does that needs only this rule. Never give it to a sidecar.
key_prefix "ibrl/v1/silences/{{datacenter}}/" { policy = "write" }

# Pause and resume the moves of allocations.
key "ibrl/v1/pause/{{datacenter}}" { policy = "write" }

# Delete expired traffic reports with hypercore cluster prune --usage.
key_prefix "ibrl/v1/usage/{{datacenter}}/" { policy = "write" }
