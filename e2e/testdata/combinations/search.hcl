# Fails unless a file on the volume contains the ID.
variable "volume" {}
variable "id" {}

job {
  name = var.volume
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    volume "data" { source = var.volume }
    task "grep" {
      driver = "container"
      config {
        image   = "images.berth/shop/busybox:1"
        command = "grep"
        args    = ["-rl", var.id, "/data"]
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }
  }
}
