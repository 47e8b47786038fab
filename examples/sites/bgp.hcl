# Two gateways announce a public subnet's working addresses to a border router, which spreads traffic over
# both. The public subnet exists only on VLAN 100 between the nodes. An operator applies this, after:
#   berth var put bgp password=...
external_network "routed" {
  physical {
    name = "public"
    vlan = 100
  }
  subnets = ["198.18.0.0/24", "2001:db8:18::/64"]
  ranges  = ["198.18.0.10-198.18.0.99", "2001:db8:18::10-2001:db8:18::99"]
}

bgp "edge" {
  external_network = "routed"
  asn              = 65010
  physical { name = "public" }

  gateway "h1" {
    addresses         = ["198.18.0.2", "2001:db8:18::2"]
    peering_addresses = ["203.0.113.2/24", "2001:db8:113::2/64"]
  }
  gateway "h2" {
    addresses         = ["198.18.0.3", "2001:db8:18::3"]
    peering_addresses = ["203.0.113.3/24", "2001:db8:113::3/64"]
  }

  neighbor "border" {
    address      = "203.0.113.1"
    asn          = 65000
    password     = "default/bgp"
    accept       = ["172.20.0.0/16"]
    max_prefixes = 10
  }
  neighbor "border6" {
    address        = "2001:db8:113::1"
    asn            = 65000
    accept_default = true
  }

  # Subnets of this namespace, on routers with snat = false.
  subnet {
    namespace = "default"
    within    = "10.64.0.0/16"
  }
}
