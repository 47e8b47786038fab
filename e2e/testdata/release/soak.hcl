# What runs during the whole of soak.sh.
sidecar "helper" {
  jobs = ["site"]
  task "helper" {
    driver = "exec"
    config {
      command = "/bin/sleep"
      args    = ["infinity"]
    }
  }
}

job "tick" {
  type = "batch"
  schedule { cron = ["@every 20s"] }
  group "g" {
    task "t" {
      driver = "exec"
      config { command = "/bin/date" }
    }
  }
}

notification "heartbeat" {
  type  = "heartbeat"
  scope = "cluster"
  url   = "http://192.0.2.254:8080/heartbeat"
}
