# One address for the S3 gateways, which `berth storage status` lists. It needs haproxy on the nodes.
#
#   berth apply -f examples/storage/s3-endpoint.hcl
#   berth storage enable -s3-endpoint http://192.0.2.100:8080
address_pool "s3" {
  ranges     = ["192.0.2.100-192.0.2.100"]
  namespaces = ["default"]
}

load_balancer "s3" {
  address_pool = "s3"
  listener "s3" {
    port = 8080
    route {
      backend { addresses = ["192.0.2.1:7480", "192.0.2.2:7480", "192.0.2.3:7480"] }
      check {}
    }
  }
}
