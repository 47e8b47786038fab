# A service behind HTTPS that scales with its requests, down to zero. The nodes need haproxy and busybox.
#
#   berth apply -f examples/networks/scale-to-zero.hcl       # prints the URL
#   berth certificate ca >ca.pem
#   curl --cacert ca.pem --rate 30/s 'URL/?[1-600]'          # scales up
#   berth job scale -status shop                             # standby after 5 s, and no instance after 10 s more
#   curl --cacert ca.pem URL                                 # starts an instance, and waits for it
load_balancer "shop" {
  listener "https" {
    port = 8443
    tls {} # a certificate from the cluster's CA
    route { service = "shop" }
  }
}

job "shop" {
  group "web" {
    scaling {
      min = 0
      max = 3
      target "requests" { per_instance = 2 }

      # Short enough to watch. The defaults are 5m, 5m and 1h.
      stabilization = "10s"
      idle_after    = "5s"
      stop_after    = "10s"
    }

    update { min_healthy_time = "1s" }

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
        args    = ["-c", "echo hello from $BERTH_ALLOC_NAME >index.html; exec busybox httpd -f -p $BERTH_PORT_HTTP"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
