# This example job stays off hosts with a bad network. The sidecars must run with --nomad-metadata
# (docs/how-to/keep-work-off-bad-hosts.md):
#
#   nomad job run nomad/good-node.nomad.hcl
#   nomad job run -var max_latency_ms=50 nomad/good-node.nomad.hcl
#
# The max_ variables add limits, and -1 means no limit. A limit also rejects a host whose value is unknown. If no host
# is left, the job waits, and Nomad tries again when a host's metadata changes.
#
# The sidecars write these keys below meta.unique.ibrl:
#
#   state                                 good, degraded or bad
#   latency_ms, jitter_ms, queue_depth    the node's own measurements (docs/explain/measurements.md)
#   packet_loss                           in percent
#   price_per_gb, price_set               the base price in US dollars, and false if that is only the default
#   bandwidth_mbit, bandwidth_free_mbit   the outgoing bandwidth, of which a constraint reserves none
#
# An unknown value has no key, so the node passes !=, and fails = and <=. Small changes are not written, so a latency can
# be off by 0.5 ms or 20 %. If a sidecar is killed, delete its keys with `nomad node meta apply -node-id=ID -unset=KEY,...`.

variable "driver" {
  type    = string
  default = "exec"
}

variable "max_latency_ms" {
  type    = number
  default = -1
}

variable "max_packet_loss" {
  description = "Percent."
  type        = number
  default     = -1
}

variable "max_price_per_gb" {
  description = "US dollars for 10^9 bytes."
  type        = number
  default     = -1
}

variable "cheap_price_per_gb" {
  type    = number
  default = 0.005
}

locals {
  limits = [
    { attribute = "$${meta.unique.ibrl.latency_ms}", value = var.max_latency_ms },
    { attribute = "$${meta.unique.ibrl.packet_loss}", value = var.max_packet_loss },
    { attribute = "$${meta.unique.ibrl.price_per_gb}", value = var.max_price_per_gb },
  ]
}

job "good-node" {
  # A host without this key passes, so the job also runs if the sidecars do not.
  constraint {
    attribute = "${meta.unique.ibrl.state}"
    operator  = "!="
    value     = "bad"
  }

  dynamic "constraint" {
    for_each = [for limit in local.limits : limit if limit.value >= 0]

    content {
      attribute = constraint.value.attribute
      operator  = "<="
      value     = constraint.value.value
    }
  }

  # An affinity is only a preference, which Nomad weighs against its other scores.
  affinity {
    attribute = "${meta.unique.ibrl.price_per_gb}"
    operator  = "<="
    value     = var.cheap_price_per_gb
    weight    = 100
  }

  group "work" {
    task "main" {
      driver = var.driver

      config {
        command = "sleep"
        args    = ["86400"]
      }

      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
