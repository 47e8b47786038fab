# The stock nginx image from Docker Hub on a bridge network, configured by a template.
#
#   berth job run examples/containers/nginx.hcl
#   curl http://NODE_ADDRESS:8080/
job "nginx" {
  group "web" {
    network {
      mode = "bridge"
      port "http" {
        static = 8080
        to     = 80
      }
    }

    service "nginx" {
      port = "http"
      check "http" { path = "/" }
    }

    task "nginx" {
      driver = "container"

      config {
        image = "nginx:1.27"
        mount {
          host_path = "conf.d"
          path      = "/etc/nginx/conf.d"
        }
      }

      template {
        destination   = "conf.d/site.conf"
        data          = "server { listen 80; return 200 'Hello from {{ .node.name }}'; }"
        change_mode   = "signal"
        change_signal = "SIGHUP"
      }

      resources { memory = "256MiB" }
    }
  }
}
