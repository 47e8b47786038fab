# A service that scales with its CPU use. The times are short, so that you can watch it.
#
#   berth job run examples/autoscale.hcl
#   berth job exec worker -- timeout 30 sh -c 'while :; do :; done' &
#   berth job scale -status worker
#
# The count rises to 4 within about 20 s, and returns to 1 about 30 s after the load ends.
job "worker" {
  group "worker" {
    scaling {
      min           = 1
      max           = 4
      warmup        = "5s"
      stabilization = "20s"

      target "cpu" { percent = 50 }
    }

    task "worker" {
      driver = "exec"
      config {
        command = "sleep"
        args    = ["infinity"]
      }
      resources {
        cpu = "100m"
      }
    }
  }
}
