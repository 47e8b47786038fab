# A VM whose disks are volumes. With a shared pool, it restarts with them on any node.
# Import an image first, as for vm.hcl. Then: berth apply -f examples/apply/vm-volumes.hcl

volume "web-root" {
  size    = "8GiB"
  content = "disk"
}

volume "web-data" {
  size      = "2GiB"
  content   = "disk"
  encrypted = true
  iops      = 2000
}

job "vm-volumes" {
  group "web" {
    task "vm" {
      driver = "qemu"
      config {
        image = "debian-12" # written to web-root at the first start
        disk "root" { volume = "web-root" }
        disk "data" { volume = "web-data" }
      }
      resources {
        cpu    = "1"
        memory = "512MiB"
      }
    }
  }
}
