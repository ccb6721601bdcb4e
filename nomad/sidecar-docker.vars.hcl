# The variables of nomad/sidecar-docker.nomad.hcl, with their defaults. Nomad does not keep them from one run to the next, so keep
# your own copy of this file, change it there, and use it each time:
#
#   nomad job run -var-file=sidecar-docker.vars.hcl sidecar-docker.nomad.hcl

# The image that nomad/Dockerfile makes. Change it after each update.
image = "hypercore-ibrl:0.3.0"

# Nomad datacenters to run in.
datacenters = ["*"]

# The node pool to run in. With Nomad 2.0.1, name one pool: see docs/reference/compatibility.md.
node_pool = "all"

# If a port or memory is not free, a system job evicts jobs whose priority is at least 10 lower. With 10, it evicts none.
priority = 10

# The local Consul agent.
consul_http_addr = "http://127.0.0.1:8500"

# File in the config volume with this host's Consul token. If Consul has no ACLs: "".
consul_token_file = "consul-token"
