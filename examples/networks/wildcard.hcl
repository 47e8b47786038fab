# Certificates for a domain and its wildcard, by ACME's DNS-01 challenge. The nodes need haproxy, and the domain's
# nameserver must accept updates of TXT records with a TSIG key. Replace example.com with your domain.
#
#   berth var put tsig name=KEY_NAME secret=@FILE
#   berth apply -f examples/networks/wildcard.hcl -var nameserver=192.0.2.53 \
#     -var directory=https://acme-staging-v02.api.letsencrypt.org/directory
#   berth certificate list
variable "nameserver" { type = string }
variable "directory" { type = string }

acme_issuer "default" {
  directory = var.directory
  # ca = file("acme-server.pem") # for a private CA

  dns "example.com" {
    namespaces  = ["default"]
    rfc2136     = var.nameserver
    credentials = "default/tsig"
    # resolvers = [var.nameserver] # if the servers' own resolvers see another version of the zone
  }
}

load_balancer "www" {
  listener "https" {
    port = 443
    tls { acme = true }
    route {
      host = "example.com"
      redirect { host = "www.example.com" }
    }
    route {
      host    = "*.example.com"
      service = "web"
    }
  }
}
