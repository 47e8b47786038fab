# The operator's part of `make demo-cloud`: two tenants, and a pool of public addresses on the
# physical network that the agents know as "public".
namespace "red" {}
namespace "blue" {}

external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24"]
  ranges  = ["203.0.113.10-203.0.113.99"]
}
