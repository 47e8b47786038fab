# A VM on a tenant network. It keeps its address and its connections when it migrates.
#
#   berth network enable
#   berth apply -f examples/networks/vm.hcl
#   berth alloc migrate <alloc>
#
# To hot-plug a second NIC, add another network and an attach block for it, and apply the file again.
variable "image" {
  type        = string
  default     = "https://cloud.debian.org/images/cloud/bookworm/latest/debian-12-genericcloud-amd64.qcow2"
  description = "Initial content of the root disk: a URL, a path or the name of a cluster image."
}

network "vms" {
  subnets = ["10.40.0.0/24", "fd40::/64"]
}

job "db" {
  group "vm" {
    network {
      attach "vms" { address = "10.40.0.15" }
      port "ssh" { to = 22 }
    }
    service "db" {
      port = "ssh"
      check "tcp" {}
    }
    task "debian" {
      driver = "qemu"
      config {
        image = var.image

        # cloud-init configures the granted addresses, routes and name server.
        cloud_init {}
      }
      resources { memory = "512MiB" }
    }
  }
}
