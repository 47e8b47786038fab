# A pool on one LUN that all nodes share. san-diary.hcl uses it.
#
#   berth host setup storage san    # on each node
#   berth apply -detach -f examples/storage/san.hcl -var wwid=naa.6001405a1b2c3d4e5f60718293a4b5c6
#   berth volume format-pool san
variable "wwid" { type = string }

# Such as ["iscsi://192.0.2.21/iqn.2026-01.example:san"]. Fibre Channel needs none.
variable "targets" {
  type    = list(string)
  default = []
}

storage_pool "san" {
  lvm {
    wwid    = var.wwid
    targets = var.targets
  }
}
