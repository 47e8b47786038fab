# The guest has no system, so only the scripts write to its disks.
variable "memory" { default = "64MiB" }
job "vm" {
  group "g" {
    task "guest" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image        = "/srv/images/root.img"
        image_format = "raw"
        accel        = "tcg"
        disk "data" { size = "1MiB" }
      }
      resources {
        cpu    = "200m"
        memory = var.memory
      }
    }
  }
}
