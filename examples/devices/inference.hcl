# Two instances, each with two NVLink-connected GPUs, an RDMA VF under the same PCIe root, eight
# exclusive cores and hugepages, all in one NUMA cell. To try it without the hardware:
#
#   berth agent -dev -name gpu1 -fake-hardware a100-pcie
#   berth job run examples/devices/inference.hcl
#   berth node topology gpu1
#
job "inference" {
  group "model" {
    count = 2
    gang  = true

    topology {
      policy = "single"
      align  = ["cpu", "memory", "hugepages", "gpu", "nic"]
    }

    task "server" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo GPUs $BERTH_DEVICE_GPU, VF $BERTH_DEVICE_VF, CPUs $BERTH_CPUS; exec sleep infinity"]
      }

      resources {
        cores  = 8
        memory = "64GiB"

        hugepages "1GiB" {
          count = 16
        }

        device "gpu" {
          count = 2
          link  = "nvlink"
        }

        device "vf" {
          network = "storage"
          rdma    = true
          near    = "gpu"
        }
      }
    }
  }
}
