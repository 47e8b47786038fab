# A gang whose members run under one leaf switch. After 30 minutes of waiting, they run wherever there is room.
job "close" {
  type         = "batch"
  max_run_time = "4h"
  group "worker" {
    count = 4
    gang  = true
    locality {
      level = "switch"
      wait  = "30m"
    }
    task "train" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo rank $BERTH_RANK"]
      }
    }
  }
}
