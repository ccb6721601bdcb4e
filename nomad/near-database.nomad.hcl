# This example job runs near its database, and follows a failover (docs/how-to/follow-ranks.md). It needs the policy
# near-pg, which `npm start -- --zones` stores. On your own cluster, name your database's service:
#
#   hypercore policy put near-pg --near primary.postgres

job "api" {
  meta {
    ibrl_follow_ranks = "true"
  }

  # `hypercore policy render near-pg` prints these three blocks. Two allocations run beside the database, and the third
  # keeps serving if that zone dies.

  # Prefers every node that has no network fault.
  affinity {
    attribute = "${meta.unique.ibrl.rank.near-pg}"
    operator  = "!="
    value     = "6"
    weight    = 100
  }
  # Puts half to two thirds near the target. The percentages are only weights.
  spread {
    attribute = "${meta.unique.ibrl.side.near-pg}"
    weight    = 100
    target "near" { percent = 32 }
    target "far" { percent = 22 }
  }
  # Uses unmeasured (5), faulty (6) and refused (9) nodes last. Do not remove "0".
  spread {
    attribute = "${meta.unique.ibrl.rank.near-pg}"
    weight    = 1
    target "0" { percent = 1 }
    target "5" { percent = 0 }
    target "6" { percent = 0 }
    target "9" { percent = 0 }
  }

  group "web" {
    # Two allocations keep serving while the third one moves.
    count = 3

    # Callers get this long to stop using an allocation. If you move the service into the task, move this line too.
    shutdown_delay = "20s"

    network {
      port "http" {}
    }

    service {
      name = "api"
      port = "http"

      # IBRL stops an allocation only while the others pass this check.
      check {
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "2s"
      }
    }

    # Replace this task with your own. It only responds with its node's name, and needs Node.js on the client.
    task "server" {
      driver = "raw_exec"

      config {
        command = "node"
        args    = ["${NOMAD_TASK_DIR}/server.mjs", "${node.unique.name}"]
      }

      template {
        destination = "local/server.mjs"
        data        = <<-EOT
          import { createServer } from "node:http";
          const server = createServer((_, response) => response.end("Hello from " + process.argv[2] + "\n"));
          server.listen(process.env.NOMAD_PORT_http, process.env.NOMAD_IP_http);
        EOT
      }

      resources {
        cpu    = 50
        memory = 96
      }
    }
  }
}
