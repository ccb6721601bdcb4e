# Runs the sidecar on every host, as a Nomad system job:
#
#   nomad job run -var-file=sidecar.vars.hcl sidecar.nomad.hcl
#
# sidecar.vars.hcl has all variables: keep your own copy of it, since Nomad does not keep them. docs/how-to/install-as-nomad-job.md has the steps.
# If you give it a tarball, each host needs only one volume. It holds the host's key and configuration files, such as its Consul token:
#
#   host_volume "hypercore-ibrl-state" { path = "/var/lib/hypercore-ibrl" }
#
# Without a tarball, each host also needs Node.js, the package, the user hypercore-ibrl, and a second volume for the host's files:
#
#   host_volume "hypercore-ibrl-config" {
#     path      = "/etc/hypercore-ibrl"
#     read_only = true
#   }
#
# The Consul token is a file on each host, not a variable: everybody who can read the job would see a variable.

variable "tarball_url" {
  description = "Address of the tarball for x64 hosts. Without any tarball, the job runs the installed package."
  type        = string
  default     = ""
}

variable "tarball_sha256" {
  description = "Its checksum, from SHA256SUMS."
  type        = string
  default     = ""
}

variable "arm64_tarball_url" {
  description = "Address of the tarball for arm64 hosts."
  type        = string
  default     = ""
}

variable "arm64_tarball_sha256" {
  description = "Its checksum, from SHA256SUMS."
  type        = string
  default     = ""
}

variable "datacenters" {
  type    = list(string)
  default = ["*"]
}

variable "namespace" {
  type    = string
  default = "default"
}

variable "node_pool" {
  description = "With Nomad 2.0.1, name one pool: see docs/reference/compatibility.md."
  type        = string
  default     = "all"
}

variable "priority" {
  description = "If a port or memory is not free, a system job evicts jobs whose priority is at least 10 lower. With 10, it evicts none."
  type        = number
  default     = 10
}

variable "node_program" {
  description = "Without a tarball: the path of Node.js 20.19 or newer, inside the task."
  type        = string
  default     = "/usr/bin/node"
}

variable "hypercore" {
  description = "Without a tarball: the path of the package's bin/run.js, inside the task."
  type        = string
  default     = "/usr/lib/node_modules/hypercore-ibrl/bin/run.js"
}

variable "user" {
  description = "User of the host that owns the state directory. Not root. Empty: nobody with a tarball, otherwise hypercore-ibrl."
  type        = string
  default     = ""
}

variable "consul_http_addr" {
  description = "Address of the local Consul agent. With https://, add the CA to the host's files as ca.pem."
  type        = string
  default     = "http://127.0.0.1:8500"
}

variable "consul_token_file" {
  description = "One of the host's files. Empty if Consul has no ACLs."
  type        = string
  default     = "consul-token"
}

variable "consul_client_certificate" {
  description = "Use client.pem and client-key.pem of the host's files, if Consul asks for a certificate."
  type        = bool
  default     = false
}

variable "nomad_addr" {
  description = "Address of the local Nomad client. Empty: the task's own socket, whose path can have at most 107 bytes."
  type        = string
  default     = ""
}

variable "bind_address" {
  description = "Address for gRPC and HTTP. Other addresses than loopback need TLS (docs/how-to/secure-consul.md): set it in the settings file."
  type        = string
  default     = "127.0.0.1"
}

variable "grpc_port" {
  type    = number
  default = 8000
}

variable "http_port" {
  type    = number
  default = 8001
}

variable "probe_port" {
  description = "UDP port for probes. If you change it, also set probe-bind-addr in the settings file."
  type        = number
  default     = 8862
}

variable "settings_file" {
  description = "One of the host's files, with more settings (docs/reference/settings.md)."
  type        = string
  default     = ""
}

variable "count_traffic" {
  description = "Count the traffic of Nomad jobs (docs/how-to/report-traffic.md). The task gets CAP_NET_ADMIN, which each Nomad client must allow."
  type        = bool
  default     = false
}

variable "beacon_events" {
  description = "Set it to off for a trial: the sidecars then add nothing to Consul's gossip. Empty: the sidecar's own setting."
  type        = string
  default     = ""
}

variable "stagger" {
  description = "Time between the updates of two hosts, at most 10m. Make it longer than a sidecar takes to start."
  type        = string
  default     = "30s"
}

variable "release" {
  description = "Any text. A new text restarts the sidecars, for example after an update of the package."
  type        = string
  default     = "1"
}

locals {
  tarballs = [
    for tarball in [
      { group = "sidecar", arch = "amd64", url = var.tarball_url, sha256 = var.tarball_sha256 },
      { group = "sidecar-arm64", arch = "arm64", url = var.arm64_tarball_url, sha256 = var.arm64_tarball_sha256 },
    ] : tarball if tarball.url != "" || tarball.sha256 != ""
  ]
  installed = length(local.tarballs) == 0
  # Each tarball has a group for the hosts of its architecture. The installed package has one group for all hosts.
  groups = local.installed ? [{ group = "sidecar", arch = "", url = "", sha256 = "" }] : local.tarballs
  # The shell finds the tarball's directory, whose name contains the version.
  program = local.installed ? [var.node_program, var.hypercore] : ["/bin/sh", "-c", "exec local/ibrl/*/bin/node local/ibrl/*/bin/run.js \"$@\"", "hypercore"]
  config  = local.installed ? "/etc/hypercore-ibrl" : "/var/lib/hypercore-ibrl"
  tls     = substr(var.consul_http_addr, 0, 8) == "https://"
}

job "hypercore-ibrl" {
  type        = "system"
  datacenters = var.datacenters
  namespace   = var.namespace
  node_pool   = var.node_pool
  priority    = var.priority

  meta {
    release = var.release
  }

  constraint {
    attribute = "${attr.unique.consul.name}"
    operator  = "is_set"
  }

  update {
    max_parallel = 1
    stagger      = var.stagger
    # Nomad 1.11 and later uses this instead of stagger: it waits until a sidecar has been healthy for this time.
    min_healthy_time  = var.stagger
    healthy_deadline  = "15m"
    progress_deadline = "20m"
  }

  dynamic "group" {
    for_each = local.groups
    labels   = [group.value.group]
    content {
      dynamic "constraint" {
        for_each = local.installed ? [] : [group.value.arch]
        content {
          attribute = "${attr.cpu.arch}"
          value     = constraint.value
        }
      }

      # Nomad 2.0.1 and later warns if a group with a service has no shutdown_delay.
      shutdown_delay = "1s"

      # If the sidecar cannot start, its log has the reason. Nomad retries forever.
      restart {
        attempts = 5
        interval = "5m"
        delay    = "5s"
        mode     = "delay"
      }

      network {
        mode = "host"
        port "grpc" {
          static = var.grpc_port
        }
        port "http" {
          static = var.http_port
        }
        port "probe" {
          static = var.probe_port
        }
      }

      volume "state" {
        type   = "host"
        source = "hypercore-ibrl-state"
      }

      dynamic "volume" {
        for_each = local.installed ? ["config"] : []
        labels   = [volume.value]
        content {
          type      = "host"
          source    = "hypercore-ibrl-config"
          read_only = true
        }
      }

      service {
        name     = "hypercore-ibrl"
        provider = "nomad"
        port     = "http"
        address  = var.bind_address

        check {
          name     = "alive"
          type     = "http"
          path     = "/healthz"
          interval = "10s"
          timeout  = "2s"
        }

        check {
          name     = "ready"
          type     = "http"
          path     = "/readyz"
          interval = "10s"
          timeout  = "2s"
        }
      }

      task "sidecar" {
        driver       = "exec"
        user         = var.user != "" ? var.user : local.installed ? "hypercore-ibrl" : "nobody"
        kill_timeout = "15s"

        dynamic "artifact" {
          for_each = local.installed ? [] : [group.value]
          content {
            source      = artifact.value.url
            destination = "local/ibrl"
            options {
              # Nomad refuses a job whose checksum is empty.
              checksum = "sha256:${artifact.value.sha256}"
              archive  = "tar.gz"
            }
          }
        }

        config {
          command  = local.program[0]
          cap_drop = ["all"]
          cap_add  = var.count_traffic ? ["net_admin"] : []
          args = concat(
            slice(local.program, 1, length(local.program)),
            ["sidecar"],
            var.settings_file == "" ? [] : ["--config", "${local.config}/${var.settings_file}"],
          )
        }

        env {
          NODE_ENV               = "production"
          NODE_OPTIONS           = "--max-semi-space-size=2 --v8-pool-size=1" # Node keeps less unused memory, and has fewer threads
          MALLOC_ARENA_MAX       = "1"
          IBRL_STATE_DIR         = "/var/lib/hypercore-ibrl"
          IBRL_GRPC_BIND_ADDR    = "${var.bind_address}:${var.grpc_port}"
          IBRL_HTTP_BIND_ADDR    = "${var.bind_address}:${var.http_port}"
          IBRL_LOG_FORMAT        = "json"
          IBRL_TRAFFIC_METER     = var.count_traffic ? "nft" : "off"
          IBRL_BEACON_EVENTS     = var.beacon_events
          CONSUL_HTTP_ADDR       = var.consul_http_addr
          CONSUL_HTTP_TOKEN_FILE = var.consul_token_file == "" ? "" : "${local.config}/${var.consul_token_file}"
          CONSUL_CACERT          = local.tls ? "${local.config}/ca.pem" : ""
          CONSUL_CLIENT_CERT     = var.consul_client_certificate ? "${local.config}/client.pem" : ""
          CONSUL_CLIENT_KEY      = var.consul_client_certificate ? "${local.config}/client-key.pem" : ""
          # The task's own socket to Nomad needs no address and no certificate.
          NOMAD_ADDR = var.nomad_addr != "" ? var.nomad_addr : "unix://${NOMAD_SECRETS_DIR}/api.sock"
        }

        # The socket always needs a NOMAD_TOKEN. Without ACLs the task's identity is enough. With ACLs, Nomad before
        # 1.11.1 does not accept an identity for /v1/agent/self, so the template replaces it with a token (docs/how-to/install-as-nomad-job.md).
        identity {
          env = true
        }

        # The Nomad variable can also have notify_url, the webhook for notifications (docs/how-to/get-notified.md).
        template {
          destination = "${NOMAD_SECRETS_DIR}/nomad.env"
          env         = true
          data        = <<-EOT
            {{ if nomadVarExists "nomad/jobs/hypercore-ibrl" }}{{ with nomadVar "nomad/jobs/hypercore-ibrl" }}{{ range .Tuples }}
            {{ if eq .K "nomad_token" }}NOMAD_TOKEN={{ .V }}{{ end }}
            {{ if eq .K "notify_url" }}IBRL_NOTIFY_URL={{ .V | toJSON }}{{ end }}
            {{ end }}{{ end }}{{ end }}
          EOT
        }

        volume_mount {
          volume      = "state"
          destination = "/var/lib/hypercore-ibrl"
        }

        dynamic "volume_mount" {
          for_each = local.installed ? ["config"] : []
          content {
            volume      = volume_mount.value
            destination = local.config
            read_only   = true
          }
        }

        resources {
          cpu    = 100
          memory = 192
        }
      }
    }
  }
}
