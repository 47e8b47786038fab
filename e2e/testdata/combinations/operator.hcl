variable "lab" {}

namespace "shop" {}

storage_pool "nas" {
  filesystem {
    type   = "mounted"
    source = "${var.lab}/nas"
  }
}

backup_target "default" {
  location    = "${var.lab}/backups"
  credentials = "default/backups"
}
