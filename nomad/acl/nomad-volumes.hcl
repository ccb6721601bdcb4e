# This policy is for hypercore volume create. Never give it to a sidecar. Before Nomad 2.0.1, do not give it to any task,
# because it can give root on every client (CVE-2026-7474, SECURITY.md).
# nomad acl policy apply -namespace default -job hypercore-ibrl -group volumes ibrl-volumes nomad/acl/nomad-volumes.hcl

node { policy = "read" }

# Use the job's namespace.
namespace "default" {
  capabilities = ["host-volume-create", "host-volume-read"]
}
