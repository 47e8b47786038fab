# A pool in an existing Ceph cluster.
#
#   berth var put ceph key="$(ceph auth get-key client.berth)"
#   berth apply -f examples/storage/ceph.hcl -var monitor=192.0.2.11
variable "monitor" { type = string }

storage_pool "ceph" {
  credentials = "default/ceph"
  rbd {
    monitors = [var.monitor]
    user     = "berth"
  }
}
