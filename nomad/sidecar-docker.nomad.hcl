# This file is kept for installs of earlier releases. `hypercore install` uses jobs/sidecar.nomad.hcl instead.
#
# Runs the sidecar on every host, as a Nomad job with Docker, for hosts without Node.js. nomad/Dockerfile makes the image, and
# sidecar-docker.vars.hcl has the steps. The state directory must belong to user 1000, and group 1000 must be able to read the config volume.
# Traffic is not counted.

variable "image" {
  type    = string
  default = "hypercore-ibrl:0.14.0"
}

variable "datacenters" {
  type    = list(string)
  default = ["*"]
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

variable "consul_http_addr" {
  type    = string
  default = "http://127.0.0.1:8500"
}

variable "consul_token_file" {
  description = "File in the config volume. Empty if Consul has no ACLs."
  type        = string
  default     = "consul-token"
}

variable "beacon_events" {
  description = "Set it to off for a trial: the sidecars then add nothing to Consul's gossip. Empty: the sidecar's own setting."
  type        = string
  default     = ""
}

job "hypercore-ibrl" {
  type        = "system"
  datacenters = var.datacenters
  node_pool   = var.node_pool
  priority    = var.priority

  constraint {
    attribute = "${attr.unique.consul.name}"
    operator  = "is_set"
  }

  update {
    max_parallel = 1
    stagger      = "30s"
    # Nomad 1.11 and later uses this instead of stagger: it waits until a sidecar has been healthy for this time.
    min_healthy_time = "30s"
    # A bad update must wait at its first host until the next run, and not fail. After a failed deployment, Nomad 1.11.3
    # updates one more host at each evaluation, and starts no deployment for later versions of the job.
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
      mode = "host"
      port "grpc" {
        static = 8000
      }
      port "http" {
        static = 8001
      }
      port "probe" {
        static = 8862
      }
    }

    volume "state" {
      type   = "host"
      source = "hypercore-ibrl-state"
    }

    volume "config" {
      type      = "host"
      source    = "hypercore-ibrl-config"
      read_only = true
    }

    task "sidecar" {
      driver       = "docker"
      kill_timeout = "15s"

      # Nomad 2.0.1 and later warns if a task with a service has no shutdown_delay.
      shutdown_delay = "1s"

      # The service belongs to the task. If a restarted client cannot register a group's service, as during an election,
      # the allocation fails, and Nomad does not reschedule a system job.
      service {
        name     = "hypercore-ibrl"
        provider = "nomad"
        port     = "http"
        address  = "127.0.0.1"

        check {
          name     = "alive"
          type     = "http"
          path     = "/healthz"
          interval = "10s"
          timeout  = "2s"
        }

        check {
          name     = "joined"
          type     = "http"
          path     = "/readyz?joined"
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

      config {
        image        = var.image
        network_mode = "host"
      }

      env {
        IBRL_BEACON_EVENTS     = var.beacon_events
        CONSUL_HTTP_ADDR       = var.consul_http_addr
        CONSUL_HTTP_TOKEN_FILE = var.consul_token_file == "" ? "" : "/etc/hypercore-ibrl/${var.consul_token_file}"
        NOMAD_ADDR             = "unix://${NOMAD_SECRETS_DIR}/api.sock"
      }

      identity {
        env = true
      }

      # The sidecar's advice names this script for `nomad alloc exec`.
      template {
        destination = "local/hypercore"
        perms       = "0755"
        data        = "#!/bin/sh\nexport IBRL_API_TOKEN_FILE=/var/lib/hypercore-ibrl/api.token\nexec /usr/bin/hypercore \"$@\"\n"
      }

      # The Nomad variable can also have notify_url, the webhook for notifications (docs/how-to/get-notified.md).
      template {
        destination = "${NOMAD_SECRETS_DIR}/nomad.env"
        env         = true
        splay       = "30s"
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

      volume_mount {
        volume      = "config"
        destination = "/etc/hypercore-ibrl"
        read_only   = true
      }

      resources {
        cpu    = 100
        memory = 192
      }
    }
  }
}
