# This policy is for a sidecar that places jobs (--enable-placement), or stores decisions and policies. It also needs consul-sidecar.hcl.tpl.

# Hold locks with a session of the sidecar's own node, and write the records of --nomad-eligibility.
session "{{node}}" { policy = "write" }
key_prefix "ibrl/v1/placement/{{datacenter}}/" { policy = "write" }

# Store signed decisions and policies. The token can also delete them.
key_prefix "ibrl/v1/decisions/" { policy = "write" }
key_prefix "ibrl/v1/policies/" { policy = "write" }

# If a policy places jobs near a Consul service, also give the token the policy of the role "services".
