# This example job runs on the nodes with the cheapest traffic. The placement sidecars must run with
# --nomad-policies cost-optimized, as those of `npm start` do (docs/how-to/place-jobs.md).

job "cheapest" {
  # `hypercore policy render cost-optimized` prints these two blocks.
  affinity {
    attribute = "${meta.unique.ibrl.rank.cost-optimized}"
    operator  = ">"
    value     = "1"
    weight    = -61
  }
  affinity {
    attribute = "${meta.unique.ibrl.rank.cost-optimized}"
    operator  = ">"
    value     = "2"
    weight    = -40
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
