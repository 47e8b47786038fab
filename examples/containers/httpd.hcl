# A web server in a container, from an image built on this machine. Needs `berth agent -dev`, or
# /tmp in the agent's container.image_dirs.
#
#   go run ./hack/image -o /tmp/busybox.tar -busybox sh
#   berth job run examples/containers/httpd.hcl
#
# To use Docker Hub instead: berth job run -var image=busybox examples/containers/httpd.hcl
variable "image" {
  default = "oci-archive:/tmp/busybox.tar"
}

job "httpd" {
  group "web" {
    network {
      port "http" {}
    }

    service "httpd" {
      port = "http"
      check "http" { path = "/" }
    }

    task "httpd" {
      driver = "container"
      user   = "1000:1000"

      config {
        image            = var.image
        command          = "httpd"
        args             = ["-f", "-p", "${env.BERTH_PORT_http}", "-h", "/local/www"]
        init             = true
        read_only_rootfs = true
        cap_drop         = ["all"]
      }

      template {
        destination = "www/index.html"
        data        = "Hello from {{ .node.name }}\n"
      }
    }
  }
}
