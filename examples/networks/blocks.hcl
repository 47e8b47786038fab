# An external network with three blocks of public addresses. An operator can apply it over
# examples/cloud/public.hcl while tenants use the first block.
#
#   berth apply -f examples/networks/blocks.hcl
#   berth describe external_network public
external_network "public" {
  physical { name = "public" }

  # Two blocks on the link. The provider's router has 203.0.113.1 and 198.51.100.30.
  subnets          = ["203.0.113.0/24", "198.51.100.16/28"]
  router_addresses = ["198.51.100.30"]

  # The provider routes this block to 203.0.113.5.
  routed {
    subnet = "198.19.7.0/29"
    via    = "203.0.113.5"
  }

  ranges = ["203.0.113.10-203.0.113.99", "198.51.100.17-198.51.100.29", "198.19.7.0-198.19.7.7"]
}
