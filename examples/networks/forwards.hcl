# A range of ports on the router's own address leads to a web server. It needs the external network of
# examples/cloud/public.hcl, and busybox on the nodes.
#
#   berth apply -f examples/networks/forwards.hcl
#   berth get floating_ip
#
# To widen the subnet while the server runs, apply it again with -var subnet=10.0.0.0/23.
variable "subnet" { default = "10.0.0.48/28" }

network "private" {
  subnets = [var.subnet]
  gateway = "public"
}

security_group "site" {
  ingress { ports = ["8080-8081/tcp"] }
}

floating_ip "site" {
  external_network   = "public"
  network            = "private"
  use_router_address = true

  forward {
    port   = "9000-9001/tcp"
    target = "site.web[0]"
    to     = 8080
  }
}

job "site" {
  group "web" {
    network {
      attach "private" { security_groups = ["site"] }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $BERTH_NAMESPACE >index.html; busybox httpd -p 8081; exec busybox httpd -f -p 8080"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
