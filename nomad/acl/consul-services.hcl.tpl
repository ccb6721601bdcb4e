# This policy is for placers whose policies name a Consul service. It names no node, so it stays valid if the placers change.

# Find the instances of any service. Clients of the placer's API can then see their nodes and tags too.
service_prefix "" { policy = "read" }
