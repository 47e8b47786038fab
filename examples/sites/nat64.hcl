# Workloads on the IPv6 network "new" reach those on the IPv4 network "old", and IPv4 hosts outside, by name.
# It needs the external network of examples/cloud/public.hcl.
network "new" { subnets = ["fd60::/64"] }
network "old" { subnets = ["10.40.0.0/24"] }

router "mixed" {
  networks = ["new", "old"]
  gateway  = "public"
}

nat64 "mixed" {
  router = "mixed"
  # IPv4 workloads reach fd60::10 at this address.
  map {
    ipv4 = "100.127.0.10"
    ipv6 = "fd60::10"
  }
}

# Translated packets come from the pool, or from the prefix.
security_group "translated" {
  ingress { from = ["100.127.0.0/16", "fd64:ff9b::/96"] }
}
