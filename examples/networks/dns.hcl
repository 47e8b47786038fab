# Two DNS servers behind one port, for both UDP and TCP. The nodes need haproxy and dnsmasq.
#
#   berth apply -f examples/networks/dns.hcl
#   dig -p 5300 @ADDRESS shop.test            # apply prints the address
#   dig -p 5300 @ADDRESS +tcp shop.test
load_balancer "dns" {
  access_log = true

  # With an address pool that has both families, this adds an IPv6 address:
  # dual_stack = true

  listener "udp" {
    port     = 5300
    protocol = "udp"
    route { service = "names" }
  }

  listener "tcp" {
    port     = 5300
    protocol = "tcp"
    route { service = "names" }
  }
}

job "names" {
  group "server" {
    count = 2

    network {
      port "dns" {}
    }

    service "names" {
      port = "dns"
      check "tcp" { interval = "1s" }
    }

    task "dnsmasq" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "exec /usr/sbin/dnsmasq -k -C /dev/null --pid-file --log-facility=- --no-resolv --no-hosts -p $BERTH_PORT_DNS --address=/shop.test/192.0.2.80"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
