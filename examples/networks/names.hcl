# Two networks, a service with a health check, and a private DNS zone. The tasks need busybox.
#
#   berth network enable
#   berth apply -f examples/networks/names.hcl
#   berth alloc exec <client> busybox wget -qO- http://www.corp.example:8080/
#   berth alloc exec <client> busybox nslookup web-0.site.default.berth
#   berth network capture -c 20 <web> | tcpdump -n -r -
network "front" {
  subnets = ["10.20.0.0/24", "fd20::/64"]
}

network "back" {
  subnets = ["10.30.0.0/24"]
}

dns_zone "corp" {
  domain   = "corp.example"
  networks = ["back"]

  record {
    name   = "www"
    type   = "CNAME"
    values = ["web.default.berth."]
  }
}

job "site" {
  # The default route is on the first network.
  group "web" {
    network {
      attach "front" {}
      attach "back" {}
      port "http" { to = 8080 }
    }
    service "web" {
      port = "http"
      check "http" {
        path     = "/"
        interval = "1s"
      }
    }
    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $BERTH_NETWORK_BACK_IP >index.html; exec busybox httpd -f -p 8080"]
      }
    }
  }

  # The client gets the address that web has on their common network.
  group "client" {
    network {
      attach "back" {}
    }
    task "shell" {
      driver = "exec"
      config {
        command = "sleep"
        args    = ["infinity"]
      }
    }
  }
}
