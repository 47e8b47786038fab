variable "lab" {}

backup_target "default" {
  location    = "${var.lab}/backups"
  credentials = "default/backups"
}

volume "root" {
  pool    = "ceph"
  size    = "256MiB"
  content = "disk"
}

volume "plain" {
  pool    = "ceph"
  size    = "32MiB"
  content = "disk"
}

volume "secret" {
  pool      = "ceph"
  size      = "32MiB"
  content   = "disk"
  encrypted = true
}

job "vm" {
  group "g" {
    task "t" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image = "guest"
        disk "root" { volume = "root" }
        disk "plain" { volume = "plain" }
        disk "secret" { volume = "secret" }
      }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}
