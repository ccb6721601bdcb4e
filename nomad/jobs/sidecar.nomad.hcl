# Runs a sidecar on each Nomad client. `hypercore install` submits this job, and `--dry-run --output DIR` writes its
# variables.
#
# The job must keep one group: a system job with a group that has no node can crash the servers of Nomad 1.11 and later.

variable "install" {
  description = "ID of the install that owns the job."
  type        = object({ id = string })
}

variable "clients" {
  description = "The clients that get a sidecar. excluded has node IDs. With a priority of 10, the job evicts no other job."
  type = object({
    namespace = string, node_pool = string, datacenters = list(string), consul_datacenter = string,
    excluded  = list(string), priority = number,
  })
}

variable "tarballs" {
  description = "The program for each CPU architecture. Without a URL, `hypercore install` uploads it."
  type        = map(object({ url = string, sha256 = string }))
}

variable "settings" {
  description = "The sidecar's environment variables (docs/reference/settings.md). Every reader of the job sees them."
  type        = map(string)
}

variable "items" {
  description = "The item of each file and token in the Nomad variable nomad/jobs/hypercore-ibrl/sidecar/sidecar."
  type        = map(string)
  default     = {}
}

variable "state" {
  description = "Where a node's key is stored: volume (the host volume hypercore-ibrl-state) or sticky (the allocation's disk)."
  type        = string
}

variable "ports" {
  description = "The ports that the settings name, so that Nomad gives them to no other job."
  type        = map(number)
}

variable "has_dynamic_port" {
  description = "Whether the sidecar gets a dynamic port, which its peers call to test that they reach the client's workloads."
  type        = bool
  default     = false
}

variable "check" {
  description = "The address and the port's name for Nomad's health check."
  type        = object({ address = string, port = string })
}

variable "memory" {
  description = "Memory of each sidecar, in MB."
  type        = number
  default     = 192
}

variable "max_parallel" {
  description = "Number of sidecars that an update replaces at a time."
  type        = number
  default     = 1
}

variable "stagger" {
  description = "Before Nomad 1.11, the time between the updates of two clients."
  type        = string
}

locals {
  is_uploaded = length(compact([for tarball in var.tarballs : tarball.url if tarball.url != null])) == 0
  state_dir   = var.state == "sticky" ? "/alloc/data/ibrl" : "/var/lib/hypercore-ibrl"
  volumes     = merge(var.state == "sticky" ? {} : { state = local.state_dir }, local.is_uploaded ? { program = "/program" } : {})
  variable    = "nomad/jobs/hypercore-ibrl/sidecar/sidecar"

  # A sticky disk carries local/ into the next allocation, where the task could not delete the previous release's files.
  program_dir = var.state == "sticky" ? "tmp" : "local"

  # Each value is a template that reads one item. Nomad itself writes secrets/consul_token and secrets/nomad_token, so
  # the Consul token's file has another name, and the Nomad token has no file.
  secrets = { for name, item in var.items : (name == "consul_token" ? "ibrl_consul_token" : name) =>
  "{{ with nomadVar \"${local.variable}\" }}{{ .${item} }}{{ end }}" }

  # A task inherits the environment of Nomad's agent. An empty value hides each of these variables.
  inherited = { for name in [
    "CONSUL_HTTP_ADDR", "CONSUL_HTTP_SSL", "CONSUL_HTTP_SSL_VERIFY", "CONSUL_HTTP_AUTH", "CONSUL_HTTP_TOKEN",
    "CONSUL_HTTP_TOKEN_FILE", "CONSUL_CACERT", "CONSUL_CAPATH", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY",
    "CONSUL_TLS_SERVER_NAME", "CONSUL_DATACENTER", "CONSUL_NAMESPACE", "CONSUL_PARTITION",
    "NOMAD_CACERT", "NOMAD_CAPATH", "NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY", "NOMAD_TLS_SERVER_NAME",
    "NOMAD_SKIP_VERIFY", "NOMAD_HTTP_AUTH",
  ] : name => "" }
}

job "hypercore-ibrl" {
  type        = "system"
  namespace   = var.clients.namespace
  node_pool   = var.clients.node_pool
  datacenters = var.clients.datacenters
  priority    = var.clients.priority

  meta {
    install_id = var.install.id
  }

  constraint {
    attribute = "${attr.consul.datacenter}"
    value     = var.clients.consul_datacenter
  }

  constraint {
    attribute = "${attr.cpu.arch}"
    operator  = "set_contains_any"
    value     = join(",", keys(var.tarballs))
  }

  dynamic "constraint" {
    for_each = var.clients.excluded
    content {
      attribute = "${node.unique.id}"
      operator  = "!="
      value     = constraint.value
    }
  }

  # A bad update must wait at its first clients, and not fail: after a failed deployment, Nomad 1.11.3 updates one more
  # client at each evaluation.
  update {
    max_parallel      = var.max_parallel
    stagger           = var.stagger
    min_healthy_time  = "10s"
    healthy_deadline  = "8760h"
    progress_deadline = "8761h"
    auto_revert       = true
  }

  group "sidecar" {
    restart {
      attempts = 5
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    network {
      dynamic "port" {
        for_each = var.ports
        labels   = [port.key]
        content {
          static = port.value
        }
      }

      dynamic "port" {
        for_each = var.has_dynamic_port ? ["reach"] : []
        labels   = [port.value]
        content {}
      }
    }

    ephemeral_disk {
      sticky = var.state == "sticky"
    }

    dynamic "volume" {
      for_each = local.volumes
      labels   = [volume.key]
      content {
        type        = "host"
        source      = "hypercore-ibrl-${volume.key}"
        access_mode = volume.key == "program" ? "single-node-multi-writer" : ""
      }
    }

    task "sidecar" {
      driver         = "exec"
      user           = "nobody"
      kill_timeout   = "15s"
      shutdown_delay = "1s"

      config {
        command  = "/bin/sh"
        args     = ["/local/hypercore", "sidecar"]
        cap_drop = ["all"]
        cap_add  = lookup(var.settings, "IBRL_TRAFFIC_METER", "") == "nft" ? ["net_admin"] : []
      }

      env = merge(local.inherited, {
        NODE_ENV         = "production"
        NODE_OPTIONS     = "--max-semi-space-size=2 --v8-pool-size=1"
        MALLOC_ARENA_MAX = "1"
        NOMAD_ADDR       = "unix://$${NOMAD_SECRETS_DIR}/api.sock"
        NOMAD_NAMESPACE  = var.clients.namespace
        NOMAD_REGION     = "$${node.region}"
        IBRL_STATE_DIR   = local.state_dir
        ARCH             = "$${attr.cpu.arch}"
      }, { for arch, tarball in var.tarballs : "SHA256_${arch}" => tarball.sha256 }, var.settings)

      identity {
        env = true
      }

      # The service belongs to the task, because an allocation fails for good if its group's service cannot be registered.
      service {
        name     = "hypercore-ibrl"
        provider = "nomad"
        tags     = ["traefik.enable=false"]
        address  = var.check.address
        port     = var.check.port
        check {
          name     = "joined"
          type     = "http"
          path     = "/readyz?joined"
          interval = "5s"
          timeout  = "2s"
        }
      }

      dynamic "artifact" {
        for_each = { for arch, tarball in var.tarballs : arch => tarball if !local.is_uploaded }
        content {
          source      = artifact.value.url
          destination = "${local.program_dir}/${artifact.key}"
          options {
            checksum = "sha256:${artifact.value.sha256}"
            archive  = "tar.gz"
          }
        }
      }

      # Since Nomad 1.9.7, a watched variable kills its task five minutes into an outage of the servers. Before 2.0.3, that
      # does not happen if every template has the change mode "noop". From 1.10.2, `once` ends the watch. Older agents
      # reject that attribute, so `hypercore install` uncomments it only if there is none. It must be in all templates,
      # because the watched ones would otherwise erase the environment that the others set.

      # This script is also the command for `nomad alloc exec`. `hypercore install` follows its progress by the files that it creates.
      template {
        # once = true

        destination = "local/hypercore"
        perms       = "0755"
        change_mode = "noop"
        data        = <<-EOT
          #!/bin/sh
          set -e
          cd /${local.program_dir}
          if [ ! -d "$ARCH" ]; then
            eval "sha256=\$SHA256_$ARCH"
            [ -e "/program/$sha256" ] || echo "Waiting for hypercore install to upload the program." >&2
            until [ -e "/program/$sha256" ]; do : > waiting; sleep 1; done
            rm -f waiting
            gzip -dc "/program/$sha256" > program.tar || { gzip -t "/program/$sha256" || rm -f "/program/$sha256"; exit 1; }
            echo "$sha256  program.tar" | sha256sum -c >&2
            mkdir -p unpacked && tar -xf program.tar -C unpacked && rm program.tar && mv unpacked "$ARCH"
          fi
          [ "$1" = sidecar ] || export IBRL_GRPC_ADDR="$IBRL_GRPC_BIND_ADDR" IBRL_API_TOKEN_FILE="$IBRL_STATE_DIR/api.token"
          exec "$ARCH"/*/bin/node "$ARCH"/*/bin/run.js "$@"
        EOT
      }

      template {
        # once = true

        destination = "secrets/env"
        perms       = "0600"
        env         = true
        change_mode = "noop"
        data        = <<-EOT
          {{ with env "meta.ibrl_price" }}IBRL_BEACON_PRICE={{ . | toJSON }}{{ end }}
          {{ with env "meta.ibrl_price_to" }}IBRL_BEACON_PRICE_TO={{ . | toJSON }}{{ end }}
          {{ with env "meta.ibrl_price_from" }}IBRL_BEACON_PRICE_FROM={{ . | toJSON }}{{ end }}
          ${join("", [for name, data in local.secrets : "NOMAD_TOKEN=${data}" if name == "nomad_token"])}
        EOT
      }

      dynamic "template" {
        for_each = { for name, data in local.secrets : name => data if name != "nomad_token" }
        content {
          # once = true

          destination = "secrets/${template.key}"
          perms       = "0400"
          uid         = 65534
          change_mode = "noop"
          data        = template.value
        }
      }

      dynamic "volume_mount" {
        for_each = local.volumes
        content {
          volume      = volume_mount.key
          destination = volume_mount.value
        }
      }

      resources {
        cpu    = 100
        memory = var.memory
      }
    }
  }
}
