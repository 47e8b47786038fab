# A stable address for the service "site" on a tenant network. The nodes need busybox.
#
#   berth apply -f examples/networks/virtual-ip.hcl
#   berth get virtual_ip
#   berth network trace 'site.web[0]' site 80/tcp
network "shop" {
  subnets = ["10.20.0.0/24"]
}

virtual_ip "site" {
  network = "shop"
  ports   = ["80/tcp"]
}

job "site" {
  group "web" {
    count = 2

    network {
      attach "shop" {}
      port "http" { to = 8080 }
    }

    service "site" {
      port = "http"
      check "http" { interval = "1s" }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $BERTH_ALLOC_NAME >index.html; exec busybox httpd -f -p 8080"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
