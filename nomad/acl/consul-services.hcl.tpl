# This policy is for placers that move jobs, or whose policies name a Consul service.
# It also lets a reader's `cluster explain` and `cluster route` see your services.
# It names no node, so it stays valid if the placers change.

# Read the instances and checks of any service. Clients of the placer's API can then see their nodes and tags too.
service_prefix "" { policy = "read" }
