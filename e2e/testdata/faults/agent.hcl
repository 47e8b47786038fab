# Settings of every agent. The built-in checks keep their default intervals.
agent {
  servers = ["10.77.0.1:7461"]
  dns { disabled = true }
  conditions {
    check "false-alarm" {
      command  = ["/bin/sh", "-c", "test ! -e /run/false-alarm"]
      interval = "5s"
    }
  }
}
