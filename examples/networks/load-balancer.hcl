# Two instances of a web server behind a load balancer. The nodes need haproxy and busybox.
#
#   berth apply -f examples/networks/load-balancer.hcl
#   curl URL                          # apply prints it
#   berth get load_balancer www
#   berth job logs berth-lb-www       # the access log
load_balancer "www" {
  access_log = true

  listener "http" {
    port = 8080

    route {
      path = "/old"
      redirect { path = "/" }
    }

    route {
      service = "site"
    }
  }
}

job "site" {
  group "web" {
    count = 2

    network {
      port "http" {}
    }

    service "site" {
      port = "http"
      check "http" { interval = "1s" }
    }

    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $BERTH_ALLOC_NAME >index.html; exec busybox httpd -f -p $BERTH_PORT_HTTP"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
