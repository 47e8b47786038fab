# Fills the default pool: VMs share CPUs four to one, and a batch job runs on what services do not use.
#
#   berth apply -f examples/operate/overcommit.hcl
#   berth node status NODE

node_pool "default" {
  vm_cpu_ratio = 4

  best_effort {
    memory_percent = 90
  }
}

job "checksums" {
  type = "batch"

  group "sum" {
    count       = 4
    best_effort = true

    task "sum" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "head -c 10M /dev/zero | sha256sum"]
      }
      resources {
        cpu    = "250m"
        memory = "32MiB"
      }
    }
  }
}
