# The guest has no system, so only the scripts write to its disks.
variable "name" {}
variable "storage" {}
variable "memory" { default = "64MiB" }
job {
  name = var.name
  group "g" {
    stateful { sticky_disk = true }
    task "guest" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image        = "/srv/images/root.img"
        image_format = "raw"
        accel        = "tcg"
        storage      = var.storage
      }
      resources {
        cpu    = "200m"
        memory = var.memory
      }
    }
  }
}
