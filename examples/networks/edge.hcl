# A load balancer behind another proxy, in front of two HTTPS servers at fixed addresses. The nodes need haproxy.
# To try it with berth agent -dev, create one certificate for all roles, and start only the first server:
#
#   openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=app.internal -keyout app.key -out app.pem
#   openssl s_server -www -accept 127.0.0.1:9001 -cert app.pem -key app.key -CAfile app.pem -Verify 1 &
#   berth var put tls/app cert=@app.pem key=@app.key
#   berth apply -var "ca=$(cat app.pem)" -f examples/networks/edge.hcl
#   berth certificate ca >cluster.pem
#   curl -L --cacert cluster.pem --cert app.pem --key app.key URL/app    # apply prints the URL
#   berth get load_balancer edge                                         # the second address fails its check
variable "ca" {
  type        = string
  description = "CA of the clients and the servers, in PEM form"
}

load_balancer "edge" {
  max_header_size = "64KiB"
  max_headers     = 200

  listener "https" {
    port            = 8443
    trusted_proxies = ["10.0.0.0/24"]
    tls { client_ca = var.ca }

    route {
      path      = "/app"
      path_type = "exact"
      redirect { path = "/app/" }
    }

    route {
      path      = "/(app|api/v[0-9]+)/.*"
      path_type = "regex"
      backend { addresses = ["127.0.0.1:9001", "127.0.0.1:9002"] }
      check { path = "/healthz" }
      backend_tls {
        server_name = "app.internal"
        ca          = var.ca
        secret      = "tls/app"
      }
    }
  }
}
