# A Ceph cluster on the hosts' own disks, and a pool in it. `berth storage enable` writes the same
# resources. A disk is used only if it is empty.
#
#   berth storage disks
#   berth apply -f examples/storage/hosts.hcl -var 'disks={h1=["sdb"],h2=["sdb"],h3=["sdb"]}'
variable "disks" { type = map(list(string)) }
variable "network" { default = "" }
variable "osd_memory" { default = "4GiB" }

ceph "default" {
  network    = var.network
  osd_memory = var.osd_memory

  host "h1" { disks = var.disks.h1 }
  host "h2" { disks = var.disks.h2 }
  host "h3" { disks = var.disks.h3 }
}

storage_pool "ceph" {
  default = true
  rbd { ceph = "default" }
}
