# A log shipper in every group that opts in, and a job that does.
#
#   berth apply -f examples/apply/sidecar.hcl
#   berth logs orders shipper
#   berth apply -f examples/apply/sidecar.hcl -var label=v2     # restarts only the shipper
#   berth sidecar revert logs
variable "label" { default = "v1" }

sidecar "logs" {
  match_meta       = { logs = "ship" }
  min_healthy_time = "2s"

  task "shipper" {
    driver = "exec"
    config {
      command = "/bin/sh"
      args    = ["-c", "tail -F $BERTH_ALLOC_DIR/app.log | while read -r line; do echo \"$LABEL $BERTH_JOB_NAME: $line\"; done"]
    }
    env { LABEL = var.label }
    kill_signal = "SIGKILL"
    resources {
      cpu    = "20m"
      memory = "16MiB"
    }
  }
}

job "orders" {
  meta { logs = "ship" }

  group "app" {
    count = 2
    task "app" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap exit TERM; while sleep 1; do date >>$BERTH_ALLOC_DIR/app.log; done"]
      }
    }
  }
}
