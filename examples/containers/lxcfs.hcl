# A container whose /proc shows its own limits. The node needs the package lxcfs.
#
#   berth job run examples/containers/lxcfs.hcl
#   berth logs limits

variable "image" {
  default = "busybox"
}

job "limits" {
  type = "batch"

  group "show" {
    task "show" {
      driver = "container"
      config {
        image   = var.image
        command = "grep"
        args    = ["-E", "^(MemTotal|processor)", "/proc/meminfo", "/proc/cpuinfo"]
        lxcfs   = true
        cpu_max = "1"
      }
      resources {
        memory = "96MiB"
      }
    }
  }
}
