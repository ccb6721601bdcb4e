# This file is kept for installs of earlier releases. `hypercore install` uses jobs/sidecar.nomad.hcl instead.
#
# Runs the sidecar on every host, as a Nomad system job:
#
#   nomad job run -var-file=sidecar.vars.hcl sidecar.nomad.hcl
#
# WARNING: with more than one task group, this job can crash the servers of Nomad 1.11.0 to at least 2.0.5. It has
# several groups if you set `placers`, or both tarballs, or `state = "dynamic"` with `create_volumes` (the default) or
# `restore_sidecars`. It is safe with none of these, and on Nomad before 1.11. On Nomad 2.0.1, also set `node_pool` to
# one pool. docs/reference/compatibility.md has the details.
#
# This file gains no features. `hypercore install` has safe jobs, and takes this one over.
#
# sidecar.vars.hcl has all variables: keep your own copy of it, since Nomad does not keep them.
# docs/how-to/run-the-job-file.md has the steps.
#
# Everybody who can read the job sees these variables. Secrets are therefore files on each host, or items of the Nomad
# variable nomad/jobs/hypercore-ibrl. Those of the placers are in nomad/jobs/hypercore-ibrl/placer.

variable "state" {
  description = "Where each host's key is stored: host (a static host volume), dynamic (a dynamic host volume) or sticky (the allocation's disk)."
  type        = string
  default     = "host"
  validation {
    condition     = contains(["host", "dynamic", "sticky"], var.state)
    error_message = "The variable state must be host, dynamic or sticky."
  }
}

variable "create_volumes" {
  description = "With dynamic volumes: one task in the cluster creates the missing ones, and restores sidecars. If Nomad has ACLs, see nomad/acl/nomad-volumes.hcl."
  type        = bool
  default     = true
}

variable "restore_sidecars" {
  description = "With dynamic volumes but without create_volumes: one task gives rebooted clients their sidecar back. If Nomad has ACLs, see nomad/acl/nomad-restore.hcl."
  type        = bool
  default     = false
}

variable "settings" {
  description = "Settings of all sidecars, by their environment variables (docs/reference/settings.md)."
  type        = map(string)
  default     = {}
  validation {
    condition     = length([for name in keys(var.settings) : name if regex_replace(name, "(?i).*(token|http.auth|notify.url)$", "") == ""]) == 0
    error_message = "Readers of the job see its settings, so they must not contain a token, a password or the webhook's URL. Put tokens and the URL into the Nomad variable nomad/jobs/hypercore-ibrl."
  }
  validation {
    condition     = length([for name in keys(var.settings) : name if regex_replace(name, "^[A-Z][A-Z0-9_]*$", "") != ""]) == 0
    error_message = "Name each setting by its environment variable, such as IBRL_BEACON_PRICE."
  }
  validation {
    condition     = length(setintersection(keys(var.settings), ["IBRL_STATE_DIR", "IBRL_GRPC_BIND_ADDR", "IBRL_HTTP_BIND_ADDR"])) == 0
    error_message = "The job sets the state directory and the API's addresses. Use the variables state, bind_address, https_address, grpc_port and http_port."
  }
}

variable "placers" {
  description = "Node IDs of the two or three Nomad clients whose sidecars place workloads."
  type        = list(string)
  default     = []
  validation {
    condition     = length([for id in var.placers : id if regex_replace(id, "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", "-") != "-"]) == 0
    error_message = "Name each client by its whole node ID, as nomad node status -verbose shows it."
  }
}

variable "placer_settings" {
  description = "Further settings of the placers, such as IBRL_NOMAD_POLICIES."
  type        = map(string)
  default     = {}
  validation {
    condition     = length([for name in keys(var.placer_settings) : name if regex_replace(name, "(?i).*(token|http.auth|notify.url)$", "") == ""]) == 0
    error_message = "Readers of the job see its settings, so they must not contain a token, a password or the webhook's URL. Put tokens and the URL into the Nomad variable nomad/jobs/hypercore-ibrl."
  }
  validation {
    condition     = length([for name in keys(var.placer_settings) : name if regex_replace(name, "^[A-Z][A-Z0-9_]*$", "") != ""]) == 0
    error_message = "Name each setting by its environment variable, such as IBRL_BEACON_PRICE."
  }
  validation {
    condition     = length(setintersection(keys(var.placer_settings), ["IBRL_STATE_DIR", "IBRL_GRPC_BIND_ADDR", "IBRL_HTTP_BIND_ADDR"])) == 0
    error_message = "The job sets the state directory and the API's addresses. Use the variables state, bind_address, https_address, grpc_port and http_port."
  }
}

variable "excluded_nodes" {
  description = "Node IDs of the Nomad clients that get no sidecar."
  type        = list(string)
  default     = []
  validation {
    condition     = length([for id in var.excluded_nodes : id if regex_replace(id, "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", "-") != "-"]) == 0
    error_message = "Name each client by its whole node ID, as nomad node status -verbose shows it."
  }
}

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

variable "user_id" {
  description = "The ID of that user. It owns the dynamic volumes, and the files from the Nomad variable."
  type        = number
  default     = 65534
}

variable "consul_http_addr" {
  description = "Address of the local Consul agent. With https://, the CA is the host's file ca.pem, or consul_ca in the Nomad variable."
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
  description = "Address for gRPC and HTTP. To serve other hosts, use https_address."
  type        = string
  default     = "127.0.0.1"
}

variable "https_address" {
  description = "Serve the web UI and the metrics with mTLS on this address, such as 0.0.0.0 (docs/how-to/monitor.md)."
  type        = string
  default     = ""
}

variable "health_port" {
  description = "With https_address: the port on loopback for Nomad's checks, which have no client certificate."
  type        = number
  default     = 8002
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
  description = "UDP port for probes. If you change it, also set IBRL_PROBE_BIND_ADDR."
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
  description = "Time between the updates of two hosts. Make it longer than a sidecar takes to start."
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
  user   = var.user != "" ? var.user : local.installed ? "hypercore-ibrl" : "nobody"

  # The placers have their own group, because every task can read the job's Nomad variable, but only its own group's.
  job_variable = "nomad/jobs/hypercore-ibrl"
  sidecar_groups = concat(
    [for group in local.groups : merge(group, { is_placer = false, variables = [local.job_variable] })],
    [for group in local.groups : merge(group, {
      group     = replace(group.group, "sidecar", "placer")
      is_placer = true
      variables = [local.job_variable, "${local.job_variable}/${replace(group.group, "sidecar", "placer")}"]
    }) if length(var.placers) > 0],
  )
  placer_env = merge({ IBRL_ENABLE_PLACEMENT = "true" }, var.placer_settings)

  https = var.https_address != ""
  https_env = {
    IBRL_HTTP_BIND_ADDR     = "${var.https_address}:${var.http_port}"
    IBRL_HEALTH_BIND_ADDR   = "127.0.0.1:${var.health_port}"
    IBRL_TLS_PORTS          = "http"
    IBRL_TLS_CERT_FILE      = "/secrets/tls_cert"
    IBRL_TLS_KEY_FILE       = "/secrets/tls_key"
    IBRL_TLS_CLIENT_CA_FILE = "/secrets/tls_client_ca"
  }
  secret_files = concat(
    ["consul_token", "consul_ca", "consul_cert", "consul_key"],
    local.https ? ["tls_cert", "tls_key", "tls_client_ca"] : [],
  )

  state_dir = var.state == "sticky" ? "/alloc/data/ibrl" : "/var/lib/hypercore-ibrl"
  config    = local.installed ? "/etc/hypercore-ibrl" : local.state_dir
  tls       = substr(var.consul_http_addr, 0, 8) == "https://"
  volumes = concat(
    var.state == "sticky" ? [] : [{ name = "state", path = local.state_dir, read_only = false }],
    local.installed ? [{ name = "config", path = local.config, read_only = true }] : [],
  )

  # A sticky disk carries local/ into the next allocation, where the task could not delete the previous release's files.
  program_dir = var.state == "sticky" ? "tmp/ibrl" : "local/ibrl"

  # This script is /local/hypercore in each task, also for `nomad alloc exec`.
  script = join("\n", compact([
    "#!/bin/sh",
    # Only a host that was prepared by hand is sure to have a token file.
    var.state == "host" ? "" : "[ -e \"$CONSUL_HTTP_TOKEN_FILE\" ] || unset CONSUL_HTTP_TOKEN_FILE",
    "[ \"$1\" = sidecar ] || export IBRL_GRPC_ADDR=\"$IBRL_GRPC_BIND_ADDR\" IBRL_API_TOKEN_FILE=${local.state_dir}/api.token",
    # The shell finds the tarball's directory, whose name contains the version.
    local.installed ? "exec '${var.node_program}' '${var.hypercore}' \"$@\"" : "cd / && exec ${local.program_dir}/*/bin/node ${local.program_dir}/*/bin/run.js \"$@\"",
  ]))
  program = local.installed ? [var.node_program, var.hypercore] : ["/bin/sh", "/local/hypercore"]

  task_env = {
    NODE_ENV         = "production"
    NODE_OPTIONS     = "--max-semi-space-size=2 --v8-pool-size=1" # Node keeps less unused memory, and has fewer threads
    MALLOC_ARENA_MAX = "1"
    # The task's own socket to Nomad needs no address and no certificate.
    NOMAD_ADDR = var.nomad_addr != "" ? var.nomad_addr : "unix://$${NOMAD_SECRETS_DIR}/api.sock"
  }

  # Each group's templates begin with this text, which collects the items of its Nomad variables in $items. An item of
  # the group overrides the job's.
  read_items = { for group in local.sidecar_groups : group.group => join("", concat(
    ["{{ $items := sprig_dict }}"],
    [for path in group.variables : "{{ if nomadVarExists \"${path}\" }}{{ with nomadVar \"${path}\" }}{{ range .Tuples }}{{ $_ := sprig_set $items .K .V }}{{ end }}{{ end }}{{ end }}"],
  )) }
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

  dynamic "constraint" {
    for_each = var.excluded_nodes
    content {
      attribute = "${node.unique.id}"
      operator  = "!="
      value     = constraint.value
    }
  }

  update {
    max_parallel = 1
    stagger      = var.stagger
    # Nomad 1.11 and later uses this instead of stagger: it waits until a sidecar has been healthy for this time.
    min_healthy_time = var.stagger
    # A bad update must wait at its first host until the next run, and not fail. After a failed deployment, Nomad 1.11.3
    # updates one more host at each evaluation, and starts no deployment for later versions of the job.
    healthy_deadline  = "8760h"
    progress_deadline = "8761h"
    auto_revert       = true
  }

  dynamic "group" {
    for_each = local.sidecar_groups
    labels   = [group.value.group]
    content {
      dynamic "constraint" {
        for_each = local.installed ? [] : [group.value.arch]
        content {
          attribute = "${attr.cpu.arch}"
          value     = constraint.value
        }
      }

      # A client can choose its own name and meta, but cannot take the ID of another client.
      dynamic "constraint" {
        for_each = group.value.is_placer ? [join(",", var.placers)] : var.placers
        content {
          attribute = "${node.unique.id}"
          operator  = group.value.is_placer ? "set_contains_any" : "!="
          value     = constraint.value
        }
      }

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
        dynamic "port" {
          for_each = local.https ? ["health"] : []
          labels   = [port.value]
          content {
            static = var.health_port
          }
        }
      }

      ephemeral_disk {
        # A node that changes its group gets a new disk. A validation cannot compare two variables, so a conversion
        # fails with the reason.
        sticky = var.state == "sticky" && group.value.is_placer ? parseint("placers need state dynamic or host, because with sticky they would lose their keys", 10) > 0 : var.state == "sticky"
      }

      dynamic "volume" {
        for_each = local.volumes
        labels   = [volume.value.name]
        content {
          type      = "host"
          source    = "hypercore-ibrl-${volume.value.name}"
          read_only = volume.value.read_only
        }
      }

      task "sidecar" {
        driver       = "exec"
        user         = local.user
        kill_timeout = "15s"

        # Nomad 2.0.1 and later warns if a task with a service has no shutdown_delay.
        shutdown_delay = "1s"

        # The service belongs to the task. If a restarted client cannot register a group's service, as during an election,
        # the allocation fails, and Nomad does not reschedule a system job.
        service {
          name     = "hypercore-ibrl"
          provider = "nomad"
          port     = local.https ? "health" : "http"
          address  = local.https ? "127.0.0.1" : var.bind_address

          # An update waits for these checks. None of them restarts a sidecar.
          dynamic "check" {
            for_each = { alive = "/healthz", ready = "/readyz", joined = "/readyz?joined" }
            content {
              name     = check.key
              type     = "http"
              path     = check.value
              interval = "10s"
              timeout  = "2s"
            }
          }
        }

        dynamic "artifact" {
          for_each = local.installed ? [] : [group.value]
          content {
            source      = artifact.value.url
            destination = local.program_dir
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

        env = merge(local.task_env, {
          IBRL_STATE_DIR         = local.state_dir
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
        }, local.https ? local.https_env : {}, var.settings, group.value.is_placer ? local.placer_env : {})

        # The socket always needs a NOMAD_TOKEN. Without ACLs the task's identity is enough. With ACLs, Nomad before
        # 1.11.1 does not accept an identity for /v1/agent/self, so the template replaces it with a token (docs/how-to/run-the-job-file.md).
        identity {
          env = true
        }

        template {
          destination = "local/hypercore"
          perms       = "0755"
          data        = local.script
        }

        # These values override `env`. If one changes, each sidecar restarts at a random time within `splay`.
        template {
          destination = "secrets/nomad.env"
          perms       = "0600"
          env         = true
          splay       = var.stagger
          data        = <<-EOT
            ${local.read_items[group.value.group]}
            {{ with env "meta.ibrl_price" }}IBRL_BEACON_PRICE={{ . | toJSON }}{{ end }}
            {{ with env "meta.ibrl_price_to" }}IBRL_BEACON_PRICE_TO={{ . | toJSON }}{{ end }}
            {{ with env "meta.ibrl_price_from" }}IBRL_BEACON_PRICE_FROM={{ . | toJSON }}{{ end }}
            {{ with $items.nomad_token }}NOMAD_TOKEN={{ . }}{{ end }}
            {{ with $items.notify_url }}IBRL_NOTIFY_URL={{ . | toJSON }}{{ end }}
            {{ if $items.consul_token }}CONSUL_HTTP_TOKEN_FILE=/secrets/consul_token{{ end }}
            {{ if $items.consul_ca }}CONSUL_CACERT=/secrets/consul_ca{{ end }}
            {{ if $items.consul_cert }}CONSUL_CLIENT_CERT=/secrets/consul_cert{{ end }}
            {{ if $items.consul_key }}CONSUL_CLIENT_KEY=/secrets/consul_key{{ end }}
          EOT
        }

        dynamic "template" {
          for_each = local.secret_files
          content {
            destination = "secrets/${template.value}"
            perms       = "0400"
            uid         = var.user_id
            data        = "${local.read_items[group.value.group]}{{ with $items.${template.value} }}{{ . }}{{ end }}"
            change_mode = "noop" # The sidecar reloads these files.
          }
        }

        dynamic "volume_mount" {
          for_each = local.volumes
          content {
            volume      = volume_mount.value.name
            destination = volume_mount.value.path
            read_only   = volume_mount.value.read_only
          }
        }

        resources {
          cpu = 100
          # A placer reads the whole cluster, and runs the commands of `nomad alloc exec`.
          memory = group.value.is_placer ? 384 : 192
        }
      }
    }
  }

  # Nomad places a sidecar as soon as its client has the volume. The task that creates the volumes has its own group, so
  # that a sidecar never has its permissions (SECURITY.md). It also evaluates the job when a client that was down has its
  # volume again, which Nomad omits. It has no volume itself, so it returns even if all clients were down.
  dynamic "group" {
    for_each = [for group in local.groups : group if var.state == "dynamic" && (var.create_volumes || var.restore_sidecars)]
    labels   = [replace(group.value.group, "sidecar", "volumes")]
    content {
      dynamic "constraint" {
        for_each = local.installed ? [] : [group.value.arch]
        content {
          attribute = "${attr.cpu.arch}"
          value     = constraint.value
        }
      }

      # All clients with the exec driver run Linux, so only one of them runs this group. If it fails, another takes over.
      constraint {
        operator  = "distinct_property"
        attribute = "${attr.kernel.name}"
        value     = "1"
      }

      restart {
        attempts = 5
        interval = "5m"
        delay    = "5s"
        mode     = "delay"
      }

      task "create" {
        driver = "exec"
        user   = local.user
        env    = local.task_env

        dynamic "artifact" {
          for_each = local.installed ? [] : [group.value]
          content {
            source      = artifact.value.url
            destination = local.program_dir
            options {
              checksum = "sha256:${artifact.value.sha256}"
              archive  = "tar.gz"
            }
          }
        }

        template {
          destination = "local/hypercore"
          perms       = "0755"
          data        = local.script
        }

        config {
          command  = local.program[0]
          cap_drop = ["all"]
          args = concat(
            slice(local.program, 1, length(local.program)),
            ["volume", "create", "--watch", "--user-id=${var.user_id}", "--node-pool=${var.node_pool}"],
            [for name in var.datacenters : "--nomad-datacenter=${name}"],
            var.create_volumes ? [] : ["--restore-only"],
          )
        }

        identity {
          env = true
        }

        resources {
          cpu    = 20
          memory = 128
        }
      }
    }
  }
}
