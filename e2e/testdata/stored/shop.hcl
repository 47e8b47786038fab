namespace "shop" {}
limits "shop" { host_network = true }
var "backups" { items = { password = "secret" } }
backup_target "default" {
  location    = "/srv/share"
  credentials = "default/backups"
}
