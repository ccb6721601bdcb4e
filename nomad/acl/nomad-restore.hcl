# This policy lets the job's group "volumes" give a rebooted client its sidecar back. It needs Nomad 1.11.3 or newer.
# It cannot submit or change a job, nor create a volume.
# nomad acl policy apply -namespace default -job hypercore-ibrl -group volumes ibrl-restore nomad/acl/nomad-restore.hcl

# Use the job's namespace.
namespace "default" {
  capabilities = ["evaluate-job", "host-volume-read", "read-job"]
}
