# One job per row of a table whose columns are the spec's variables.
#
#   berth job run examples/rows.hcl -rows examples/rows.csv
#   berth job status
#
# All rows are validated before any is submitted, and each gets its own result.

variable "name" { default = "one" }

variable "count" { default = 1 }

variable "memory" { default = "32MiB" }

job {
  # Labels are constant, so a computed name is set as an attribute.
  name = "worker-${var.name}"

  group "worker" {
    count = var.count

    task "loop" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while :; do echo \"${var.name} at work\"; sleep 5; done"]
      }

      resources {
        cpu    = "50m"
        memory = var.memory
      }
    }
  }
}
