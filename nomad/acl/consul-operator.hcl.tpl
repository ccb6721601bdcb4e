# This policy is for people who use hypercore trust allow, pin and unpin. They also need the reader's policy, consul-reader.hcl.tpl.

# Write the allow-list. Sidecars accept it only with an operator's signature.
key_prefix "ibrl/v1/trust/{{datacenter}}/" { policy = "write" }

# Write the pinned key of any node. A reader that has not seen the node before trusts what is stored here (SECURITY.md).
key_prefix "ibrl/v1/pins/{{datacenter}}/" { policy = "write" }
