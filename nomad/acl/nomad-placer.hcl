# This policy is for a sidecar that places jobs (--enable-placement), or for people who give their own Nomad token to its commands.
# Use the namespace that is set in NOMAD_NAMESPACE.
# nomad acl policy apply ibrl-placer nomad/acl/nomad-placer.hcl

# Read the nodes, their drivers and their eligibility.
node { policy = "read" }
agent { policy = "read" }

namespace "default" {
  # See which jobs run (list-jobs, read-job), plan, start and stop them (submit-job), and read their logs.
  capabilities = ["list-jobs", "read-job", "submit-job", "read-logs"]
}
