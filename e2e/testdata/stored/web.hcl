job "web" {
  group "g" {
    task "t" {
      driver       = "exec"
      kill_timeout = "1s"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo serving; exec sleep 3600"]
      }
      resources { cpu = "20m" }
    }
  }
}
