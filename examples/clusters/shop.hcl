# One service in two regions. Each region can call the other's, and falls back to its own while that
# one is unreachable. The nodes need haproxy and busybox.
#
#   berth peer token -context eu us | berth peer join -context us -
#   berth apply -f examples/clusters/shop.hcl -context eu,us -context-var us:replicas=2
#   berth peer service list -context us
#   curl http://shop.default.eu.berth:7467/     # in a workload of region us
variable "replicas" {
  default = 1
}

peer_gateway "main" {}

exported_service "shop" {
  peers    = ["eu", "us"]
  failover = ["eu", "us"]
}

job "shop" {
  group "web" {
    count = var.replicas

    network {
      port "http" {}
    }

    service "shop" {
      port = "http"
      check "http" { interval = "1s" }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $BERTH_REGION >index.html; exec busybox httpd -f -p $BERTH_PORT_HTTP"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
