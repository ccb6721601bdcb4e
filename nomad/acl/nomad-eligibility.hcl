# For a placing sidecar with --nomad-eligibility on. It also needs nomad-placer.hcl. SECURITY.md says what else these
# permissions allow. nomad acl policy apply ibrl-eligibility nomad/acl/nomad-eligibility.hcl

# Make a bad host ineligible, and eligible again. Nomad has no narrower permission.
node { policy = "write" }

# Stop an allocation, so that Nomad replaces it on another host. Only for jobs with ibrl_leave_bad_hosts in their meta.
namespace "default" {
  capabilities = ["alloc-lifecycle"]
}

# For such jobs in another namespace, add a block. submit-job is for the plan that shows if another copy has room.
# namespace "shop" {
#   capabilities = ["alloc-lifecycle", "list-jobs", "read-job", "submit-job"]
# }
