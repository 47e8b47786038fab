# Pairs the storage pool "ceph" with that of a peer. An operator applies it at both sites.
#
#   berth peer token -context eu us | berth peer join -context us -
#   berth apply -context eu -f examples/storage/mirror.hcl -var peer=us
#   berth apply -context us -f examples/storage/mirror.hcl -var peer=eu
#
# For a pool in an existing Ceph cluster, first store a user for the peer, and add -var credentials=default/ceph-peer:
#
#   berth var put ceph-peer user=peer key="$(ceph auth get-or-create-key client.peer mon 'profile rbd-mirror-peer' osd 'profile rbd pool=rbd')"
variable "peer" { type = string }
variable "credentials" { default = "" }

pool_mirror "ceph" {
  peer        = var.peer
  namespaces  = ["default"]
  credentials = var.credentials
}
