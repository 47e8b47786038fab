# A service that starts on a node, and can move only to the spare nodes.
job "JOB" {
  constraint {
    attribute = "node.name"
    operator  = "matches"
    value     = "^(NODE|spare.)$"
  }
  affinity {
    attribute = "node.name"
    value     = "NODE"
    weight    = 100
  }
  update { min_healthy_time = "0s" }
  group "g" {
    disk = "8MiB"
    task "t" {
      driver       = "exec"
      kill_timeout = "1s"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
      resources {
        cpu    = "20m"
        memory = "16MiB"
      }
    }
  }
}
