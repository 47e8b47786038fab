# Lets the VMs of the default pool have half as much memory again as they reserve.
#
#   berth apply -f examples/operate/vm-memory.hcl
#   berth vm create db -image debian-13 -memory 6GiB
#   berth vm status db

node_pool "default" {
  vm_memory_ratio = 1.5
}
