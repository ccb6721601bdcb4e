# Runs the tasks that need more permissions than a sidecar has. Nomad moves them if their client goes away.
# `hypercore install` submits this job. sidecar.nomad.hcl describes the variables that both jobs have.

variable "install" {
  type = object({ id = string })
}

variable "clients" {
  type = object({
    namespace = string, node_pool = string, datacenters = list(string), consul_datacenter = string,
    excluded  = list(string), priority = number,
  })
}

variable "tarballs" {
  type = map(object({ url = string, sha256 = string }))
}

variable "settings" {
  description = "The controllers' environment variables."
  type        = map(string)
}

variable "items" {
  description = "The item of each file and token in the Nomad variable nomad/jobs/hypercore-ibrl-controller/controller/main."
  type        = map(string)
  default     = {}
}

variable "controllers" {
  description = "Number of controllers. One of them ranks the clients and moves allocations, and the other waits."
  type        = number
}

variable "volume_flags" {
  description = "Flags of the task that gives rebooted clients their sidecar back, and can create volumes. Empty: no such task."
  type        = list(string)
}

locals {
  is_uploaded = length(compact([for tarball in var.tarballs : tarball.url if tarball.url != null])) == 0
  variable    = "nomad/jobs/hypercore-ibrl-controller/controller/main"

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

  # Any of these can name a client's zone. A spread never blocks a placement.
  zone_attributes = [
    "meta.zone", "attr.platform.aws.placement.availability-zone", "attr.platform.gce.zone", "attr.platform.azure.zone",
    "node.datacenter",
  ]

  # Each of those spreads scores 1 in another zone, and -1 in the same zone or without the attribute. Nomad averages their
  # sum with a penalty of -1 for the client on which the task has just failed, so a low sum would send it back there for ever.
  # While the other controller runs, a spread over the clients' IDs adds 1 everywhere. With this many, the penalty wins
  # even if the zones differ in three attributes.
  score_offsets = [for i in range(17) : "node.unique.id"]

  controller = {
    name     = "controller", count = var.controllers, memory = 384, args = ["controller"],
    settings = var.settings, secrets = local.secrets,
  }
  volumes = {
    name     = "volumes", count = min(1, length(var.volume_flags)), memory = 128, args = concat(["volume", "create"], var.volume_flags),
    settings = {}, secrets = {},
  }
}

job "hypercore-ibrl-controller" {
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

  dynamic "group" {
    for_each = [for group in [local.controller, local.volumes] : group if group.count > 0]
    labels   = [group.value.name]
    content {
      count = group.value.count

      constraint {
        distinct_hosts = true
      }

      # The waiting controller should survive the loss of the leader's zone.
      dynamic "spread" {
        for_each = [for name in concat(local.zone_attributes, local.score_offsets) : name if group.value.count > 1]
        content {
          attribute = format("$${%s}", spread.value)
        }
      }

      # A task that fails moves to another client, because its own may lack the program.
      restart {
        attempts = 0
        mode     = "fail"
      }

      reschedule {
        delay          = "5s"
        delay_function = "exponential"
        max_delay      = "1m"
        unlimited      = true
      }

      # Nomad replaces no allocation of a failed deployment.
      update {
        healthy_deadline  = "3m"
        progress_deadline = "8760h"
      }

      # By default, a drain would wait for ever for the other controller if that has no client left.
      migrate {
        max_parallel     = group.value.count
        healthy_deadline = "3m"
      }

      network {
        port "grpc" {}
        port "http" {}

        # The leader resolves the names of managed databases, and a narrow chroot_env lacks /etc/resolv.conf.
        dns {}
      }

      dynamic "volume" {
        for_each = local.is_uploaded ? ["program"] : []
        labels   = [volume.value]
        content {
          type        = "host"
          source      = "hypercore-ibrl-program"
          access_mode = "single-node-multi-writer"
        }
      }

      task "main" {
        driver         = "exec"
        user           = "nobody"
        kill_timeout   = "15s"
        shutdown_delay = "1s"

        config {
          command  = "/bin/sh"
          args     = concat(["/local/hypercore"], group.value.args)
          cap_drop = ["all"]
        }

        env = merge(local.inherited, {
          NODE_ENV            = "production"
          NODE_OPTIONS        = "--max-semi-space-size=2 --v8-pool-size=1"
          MALLOC_ARENA_MAX    = "1"
          NOMAD_ADDR          = "unix://$${NOMAD_SECRETS_DIR}/api.sock"
          NOMAD_NAMESPACE     = var.clients.namespace
          NOMAD_REGION        = "$${node.region}"
          IBRL_STATE_DIR      = "/secrets/state"
          IBRL_GRPC_BIND_ADDR = "127.0.0.1:$${NOMAD_PORT_grpc}"
          IBRL_HTTP_BIND_ADDR = "127.0.0.1:$${NOMAD_PORT_http}"
          ARCH                = "$${attr.cpu.arch}"
        }, { for arch, tarball in var.tarballs : "SHA256_${arch}" => tarball.sha256 }, group.value.settings)

        identity {
          env = true
        }

        dynamic "service" {
          for_each = group.value.name == "controller" ? ["hypercore-ibrl-controller"] : []
          content {
            name     = service.value
            provider = "nomad"
            tags     = ["traefik.enable=false"]
            address  = "127.0.0.1"
            port     = "http"
            check {
              name     = "ready"
              type     = "http"
              path     = "/readyz"
              interval = "5s"
              timeout  = "2s"
            }
          }
        }

        dynamic "artifact" {
          for_each = { for arch, tarball in var.tarballs : arch => tarball if !local.is_uploaded }
          content {
            source      = artifact.value.url
            destination = "local/${artifact.key}"
            options {
              checksum = "sha256:${artifact.value.sha256}"
              archive  = "tar.gz"
            }
          }
        }

        # This file says "move" if enough clients have the program, and otherwise "wait".
        dynamic "template" {
          for_each = values(var.tarballs)[0].url == null ? ["nomad/jobs/hypercore-ibrl-controller"] : []
          content {
            destination = "local/without-program"
            change_mode = "noop"
            data        = "{{ with nomadVar \"${template.value}\" }}{{ .without_program }}{{ end }}"
          }
        }

        # If the task may move, the script gives up after a minute without an upload. The script verifies a private copy of
        # the program, because the client's sidecar can write to the volume. After a short reboot, Nomad starts the task
        # again without the tmpfs of its secrets, and the directory underneath belongs to root (hashicorp/nomad#28274).
        template {
          destination = "local/hypercore"
          perms       = "0755"
          data        = <<-EOT
            #!/bin/sh
            set -e
            [ -w /secrets ] || { echo "Nomad has not restored /secrets after the client's reboot. It will replace this allocation." >&2; exit 1; }
            cd /local
            if [ ! -d "$ARCH" ]; then
              eval "sha256=\$SHA256_$ARCH"
              idle=0
              until [ -e "/program/$sha256" ] || [ $((idle += 1)) -gt 60 ]; do
                : > waiting && sleep 1
                [ "/program/$sha256.part" -nt waiting ] && idle=0
                [ "$(cat without-program)" = wait ] && idle=0
              done
              [ -e "/program/$sha256" ] || { echo "The program is not found, because no upload has reached this client" >&2; exit 1; }
              rm -f waiting
              gzip -dc "/program/$sha256" > program.tar || { gzip -t "/program/$sha256" || rm -f "/program/$sha256"; exit 1; }
              echo "$sha256  program.tar" | sha256sum -c >&2
              mkdir -p unpacked && tar -xf program.tar -C unpacked && rm program.tar && mv unpacked "$ARCH"
            fi
            [ "$1" = controller ] || export IBRL_GRPC_ADDR="$IBRL_GRPC_BIND_ADDR" IBRL_API_TOKEN_FILE="$IBRL_STATE_DIR/api.token"
            exec "$ARCH"/*/bin/node "$ARCH"/*/bin/run.js "$@"
          EOT
        }

        dynamic "template" {
          for_each = [for name, data in group.value.secrets : data if name == "nomad_token"]
          content {
            destination = "secrets/env"
            perms       = "0600"
            env         = true
            change_mode = "noop"
            data        = "NOMAD_TOKEN=${template.value}"
          }
        }

        dynamic "template" {
          for_each = { for name, data in group.value.secrets : name => data if name != "nomad_token" }
          content {
            destination = "secrets/${template.key}"
            perms       = "0400"
            uid         = 65534
            change_mode = "noop"
            data        = template.value
          }
        }

        dynamic "volume_mount" {
          for_each = local.is_uploaded ? ["program"] : []
          content {
            volume      = volume_mount.value
            destination = "/program"
          }
        }

        resources {
          cpu    = 100
          memory = group.value.memory
        }
      }
    }
  }
}
