# A job that is placed by the external scheduler in scheduler.py.
job "hello-example" {
  scheduler = "example"
  group "sleep" {
    count = 3
    task "sleep" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      resources {
        cpu    = "50m"
        memory = "16MiB"
      }
    }
  }
}
