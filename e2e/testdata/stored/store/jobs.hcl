volume {
  name = "${pack.name}-data"
  size = "8MiB"
}
job {
  name = pack.name
  update { min_healthy_time = "1s" }
  group "g" {
    volume "data" { source = "${pack.name}-data" }
    task "t" {
      driver       = "exec"
      kill_timeout = "1s"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo >>/data/starts; echo start $(wc -l </data/starts); exec sleep 3600"]
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
      resources { cpu = "20m" }
    }
  }
}
