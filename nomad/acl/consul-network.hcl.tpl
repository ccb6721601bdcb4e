# This policy lets hypercore beacon serve store its data, and allows nothing else.
key_prefix "ibrl/v1/network/" { policy = "write" }
