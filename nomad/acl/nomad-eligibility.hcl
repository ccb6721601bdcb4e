# This policy is for a sidecar that places jobs and has --nomad-eligibility on, or moves jobs that follow their ranks.
# It also needs nomad-placer.hcl.
# SECURITY.md says what else these permissions allow.
# nomad acl policy apply ibrl-eligibility nomad/acl/nomad-eligibility.hcl

# Make a bad host ineligible, and eligible again. Nomad has no narrower permission.
node { policy = "write" }

# Stop an allocation, so that Nomad replaces it on another host. The sidecar does this only for jobs with
# ibrl_leave_bad_hosts, ibrl_follow_ranks or ibrl_rebalance in their meta, and for those that --rebalance selects.
namespace "default" {
  capabilities = ["alloc-lifecycle"]
}

# If such jobs run in another namespace, add a block. submit-job allows the job plan that checks for free capacity.
# namespace "shop" {
#   capabilities = ["alloc-lifecycle", "list-jobs", "read-job", "submit-job"]
# }
