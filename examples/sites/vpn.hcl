# A tunnel between a network and an office. It needs the external network of examples/cloud/public.hcl, and:
#   berth var put vpn/office key=...
# examples/sites/swanctl.conf is the office's side.
network "shop" { subnets = ["10.20.0.0/24", "fd20::/64"] }

router "main" {
  networks = ["shop"]
  gateway  = "public" # optional: the tunnel does not need it
}

vpn "office" {
  router           = "main"
  external_network = "public"
  address          = "203.0.113.50"
  remote_address   = "198.51.100.7"
  remote_subnets   = ["192.168.7.0/24", "fd77::/64"]
  key              = "vpn/office"
}

# Workloads with this group accept connections from the office.
security_group "office" {
  ingress { from = ["192.168.7.0/24", "fd77::/64"] }
}

# The office resolves web.default.berth and www.corp.example at 10.20.0.2, and connects to this address.
virtual_ip "web" {
  network = "shop"
  ports   = ["8080/tcp", "8080/udp"]
}

dns_zone "corp" {
  domain   = "corp.example"
  networks = ["shop"]
  record {
    name   = "www"
    type   = "CNAME"
    values = ["web.default.berth."]
  }
}
