# This policy is for a sidecar with --nomad-metadata. It also needs nomad-sidecar.hcl. Nomad has no narrower permission,
# so the token can also change every node's metadata, and drain every node.
# nomad acl policy apply ibrl-metadata nomad/acl/nomad-metadata.hcl

node { policy = "write" }
