# Two services in the mesh, behind a load balancer. The nodes need haproxy, busybox and the CNI plugins.
#
#   berth apply -f examples/networks/mesh.hcl
#   curl URL                                             # apply prints it
#   berth exec front busybox wget -qO- http://api/admin  # 403
#   berth mesh calls
load_balancer "front" {
  listener "http" {
    port = 8080
    route { service = "front" }
  }
}

service_policy "front" {
  allow { load_balancer = "front" }
}

service_policy "api" {
  allow {
    job     = "front"
    methods = ["GET"]
    paths   = ["/v1"]
  }
}

service_route "api" {
  route {
    service     = "api"
    timeout     = "10s"
    eject_after = 5
  }
}

job "front" {
  group "web" {
    mesh {
      upstream "api" {}
    }

    network {
      port "http" { to = 80 }
    }

    service "front" {
      port = "http"
      check "tcp" { interval = "1s" }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "exec busybox httpd -f"]
      }
      template {
        destination = "cgi-bin/index.cgi"
        perms       = "0755"
        data        = <<-EOT
          #!/bin/sh
          echo
          echo "front got: $(busybox wget -qO- http://api/v1/)"
        EOT
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}

job "api" {
  group "api" {
    count = 2

    mesh {}

    network {
      port "http" { to = 80 }
    }

    service "api" {
      port = "http"
      check "http" {
        path     = "/v1/"
        interval = "1s"
      }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "mkdir -p v1; echo hello from $BERTH_ALLOC_NAME >v1/index.html; exec busybox httpd -f"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
