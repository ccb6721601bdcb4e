# This example job runs on the nodes with the cheapest traffic. The placement sidecars must run with
# --nomad-policies cost-optimized, as those of `npm start` do (docs/how-to/place-jobs.md).

job "cheapest" {
  # `hypercore policy render cost-optimized` prints these three blocks.

  # Prefers the best nodes, which have rank 1.
  affinity {
    attribute = "${meta.unique.ibrl.rank.cost-optimized}"
    operator  = ">"
    value     = "1"
    weight    = -61
  }
  # Then prefers the nodes of rank 2.
  affinity {
    attribute = "${meta.unique.ibrl.rank.cost-optimized}"
    operator  = ">"
    value     = "2"
    weight    = -40
  }
  # Uses faulty (6) and refused (9) nodes last. Do not remove the target "0".
  spread {
    attribute = "${meta.unique.ibrl.rank.cost-optimized}"
    weight    = 1
    target "0" { percent = 1 }
    target "6" { percent = 0 }
    target "9" { percent = 0 }
  }

  group "work" {
    count = 3

    task "main" {
      driver = "raw_exec"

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
