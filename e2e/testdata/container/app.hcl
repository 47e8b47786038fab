variable "volume" { default = "data" }
variable "user" { default = "0" }

job "app" {
  update { min_healthy_time = "1s" }
  group "g" {
    disk = "20MiB"
    volume "data" { source = var.volume }

    task "app" {
      driver       = "container"
      user         = var.user
      kill_timeout = "20m"
      config {
        image    = "images.berth/shop/busybox:1"
        args     = ["sh", "-c", "trap '[ -e /fill ] || exit; dd if=/dev/zero of=/fill bs=1M count=30; sleep 1200' TERM; sleep 1200 & wait"]
        pid_mode = "group"
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }

    task "helper" {
      driver = "container"
      config {
        image    = "images.berth/shop/busybox:1"
        args     = ["sleep", "1001"]
        pid_mode = "group"
      }
    }
  }
}
