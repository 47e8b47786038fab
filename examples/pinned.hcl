# A job pinned to an exclusive physical core, including its threads, with memory from the same
# NUMA cell.
#
#   berth job run examples/pinned.hcl
#   berth alloc exec ALLOC grep Cpus_allowed_list /proc/self/status
#
job "pinned" {
  group "worker" {
    topology {
      policy = "single"
    }

    task "spin" {
      driver = "exec"

      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }

      resources {
        cores  = 1
        memory = "128MiB"
      }
    }
  }
}
