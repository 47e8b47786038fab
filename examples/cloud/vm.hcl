# A VM on the network of tenant.hcl. It gets its address by DHCP, and is known as db.NAMESPACE.berth.
# Without a security group, only its own network can reach it.
variable "vm_image" { type = string }
variable "vm_node" { type = string }

job "db" {
  constraint {
    attribute = "node.name"
    value     = var.vm_node
  }

  group "db" {
    network {
      attach "private" { address = "10.0.0.50" }
      port "http" { to = 8080 }
    }
    service "db" { port = "http" }

    task "vm" {
      driver = "qemu"
      config { image = var.vm_image }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}
