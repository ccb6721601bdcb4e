# This policy lets the placement leader take an instance out of Consul's rotation before it stops the allocation.
# `hypercore install --rebalance` adds it to the controllers' token. Limit it with `consul acl policy create -valid-datacenter`.
# If you take it off a token by hand, also change the description of the token's other policy. Consul 1.16 otherwise keeps this right in a cache.

# Register and remove a maintenance check of any service. Consul has no narrower permission, so the token can also
# impersonate or redirect those services (SECURITY.md).
service_prefix "" { policy = "write" }

# An exact rule wins over the prefix.
service "consul" { policy = "read" }
service "nomad" { policy = "read" }
service "nomad-client" { policy = "read" }
service "vault" { policy = "read" }
service "ibrl-beacon" { policy = "read" }
