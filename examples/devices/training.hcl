# Four GPUs that are all connected by NVLink. It fits on -fake-hardware h100. On a100-pcie, whose
# GPUs are linked only in pairs, it waits and Berth explains why.
#
#   berth job run examples/devices/training.hcl
#
job "training" {
  type = "batch"

  group "worker" {
    task "train" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo GPUs $BERTH_DEVICE_GPU"]
      }

      resources {
        device "gpu" {
          count = 4
          link  = "nvlink"
        }
      }
    }
  }
}
