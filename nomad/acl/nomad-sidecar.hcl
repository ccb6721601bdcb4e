# This policy is for a sidecar that does not place jobs. It reads its own node and the workloads there.
# nomad acl policy apply ibrl-sidecar nomad/acl/nomad-sidecar.hcl

node { policy = "read" }
agent { policy = "read" }

# The sidecar lists workloads of all namespaces. Without this permission they are missing.
namespace "*" {
  capabilities = ["list-jobs", "read-job"]
}
