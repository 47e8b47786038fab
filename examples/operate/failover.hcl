# A service of which to count the copies that fit, with and without the capacity to lose a host:
#
#   berth capacity -job examples/operate/failover.hcl
#
# Run it with a larger count than the second number, and berth health warns.
variable "count" {
  type    = number
  default = 1
}

variable "memory" {
  type    = string
  default = "1GiB"
}

job "worker" {
  group "worker" {
    count = var.count
    task "sleep" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      resources {
        cpu    = "10m"
        memory = var.memory
      }
    }
  }
}
