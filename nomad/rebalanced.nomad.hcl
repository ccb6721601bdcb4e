# This example job spreads out again after a drain or an outage (docs/how-to/rebalance.md). It needs no policy.

job "web" {
  meta {
    ibrl_rebalance = "true"
  }

  # To spread over zones instead, name the attribute that has them, such as ${node.datacenter}.
  spread {
    attribute = "${node.unique.id}"
  }

  group "web" {
    count = 4

    # Replace this task with your own. If you add a service, it needs a check and shutdown_delay = "20s".
    task "sleep" {
      driver = "raw_exec"

      config {
        command = "sleep"
        args    = ["86400"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
