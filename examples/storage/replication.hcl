# A VM that is copied to a second site. It needs mirror.hcl at both sites.
#
#   berth apply -context eu -f examples/storage/replication.hcl -var image=debian-13
#   berth replication list -context us
#   berth replication rehearse -context us db
#   berth replication switchover -context us db
variable "image" { type = string }
variable "schedule" { default = "@every 5m" }
variable "root" { default = "8GiB" }
variable "data" { default = "1GiB" }

vm "db" {
  image = var.image
  size  = "tiny"
  tpm   = true
  disk "root" {
    pool = "ceph"
    size = var.root
  }
  disk "log" { size = var.data }
  disk "data" {
    size      = var.data
    encrypted = true
  }
}

replication "db" {
  vm       = "db"
  schedule = var.schedule
}
