job "sleeper" {
  group "g" {
    task "sleep" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
      resources {
        cpu    = "100m"
        memory = "32MiB"
      }
    }
  }
}
