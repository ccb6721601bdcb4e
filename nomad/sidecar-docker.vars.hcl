# These are the variables of nomad/sidecar-docker.nomad.hcl, with their defaults. Nomad does not keep them from one run to the next, so keep
# your own copy of this file, change it there, and use it each time:
#
#   nomad job run -var-file=sidecar-docker.vars.hcl sidecar-docker.nomad.hcl
#
# This job has no placers, excluded_nodes or https_address. Before its first run:
#
#   1. Give each client two static host volumes. User 1000 must own hypercore-ibrl-state, and group 1000 must be able to read
#      hypercore-ibrl-config, which has the token and certificates.
#   2. Run `docker build --file nomad/Dockerfile --tag IMAGE .` in a checkout.
#   3. Push the image to your registry, because Nomad deletes unused local images.

# Name the image that nomad/Dockerfile makes. Change it after each update.
image = "hypercore-ibrl:0.14.0"

# List the Nomad datacenters to run in.
datacenters = ["*"]

# Set the node pool to run in. With Nomad 2.0.1, name one pool: see docs/reference/compatibility.md.
node_pool = "all"

# If a port or memory is not free, a system job evicts jobs whose priority is at least 10 lower. With 10, it evicts none.
priority = 10

# Set the address of the local Consul agent.
consul_http_addr = "http://127.0.0.1:8500"

# This file in the config volume has the host's Consul token. Use "" if Consul has no ACLs.
consul_token_file = "consul-token"

# Set this to "off" for a trial: the sidecars then add nothing to Consul's gossip (docs/explain/load-on-consul.md).
# "" means the sidecar's own setting, which is "on" by default.
beacon_events = ""
