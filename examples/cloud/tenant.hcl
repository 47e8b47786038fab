# A tenant's network, with a web server in a container behind a floating IP. Every tenant can apply
# this file, because subnets are private to a namespace.
#
#   berth apply -n red -f examples/cloud/tenant.hcl -var node=h1
variable "image" { default = "busybox" }
variable "node" { type = string }

network "private" {
  subnets = ["10.0.0.0/24"]
  gateway = "public"
}

security_group "web" {
  ingress { ports = ["80/tcp"] }
}

floating_ip "web" {
  external_network = "public"
  target           = "web.web[0]"
}

job "web" {
  constraint {
    attribute = "node.name"
    value     = var.node
  }

  group "web" {
    network {
      attach "private" { security_groups = ["web"] }
    }

    task "httpd" {
      driver = "container"
      config {
        image   = var.image
        command = "httpd"
        args    = ["-f", "-h", "/local/www"]
        init    = true
      }
      template {
        destination = "www/index.html"
        data        = "hello from {{ env \"BERTH_NAMESPACE\" }} on {{ .node.name }}\n"
      }
    }
  }
}
