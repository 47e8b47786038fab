# A template for research teams. Its projects get the built-in security group.
#
#   berth apply -f project_template.hcl
#   berth project create vision -from research -owner alice
project_template "research" {
  quota {
    cpu     = 128
    memory  = "1TiB"
    disk    = "2TiB"
    storage = "10TiB"
    devices = { gpu = 8 }
  }

  limits {
    max_priority = 40
    drivers      = ["container", "qemu"]
  }

  network {
    subnets = ["10.80.0.0/20"]
  }

  backup {
    schedule = "0 1 * * 0"
    keep     = 4
  }
}
