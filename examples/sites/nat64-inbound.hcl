# IPv6 clients outside reach the job "legacy", whose network has only IPv4, at 2001:db8::80.
external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24", "2001:db8::/64"]
  ranges  = ["203.0.113.10-203.0.113.99", "2001:db8::10-2001:db8::99"]
}

network "legacy" { subnets = ["10.41.0.0/24"] }

router "legacy" {
  networks = ["legacy"]
  gateway  = "public"
}

nat64 "legacy" { router = "legacy" }

floating_ip "legacy" {
  external_network = "public"
  address          = "2001:db8::80"
  target           = "legacy.g[0]"
}

# The job sees each client as an address of the gateway's pool.
security_group "legacy" {
  ingress { from = ["100.127.0.0/16"] }
}
