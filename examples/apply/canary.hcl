# A service behind HTTPS, whose canary gets 20% and then 50% of the requests.
#
#   go build -o /tmp/hello ./examples/hello
#   berth apply -var hello=/tmp/hello -f examples/apply/canary.hcl
#   berth certificate ca >ca.pem
#   while sleep 0.02; do curl -s --cacert ca.pem URL; done   # the URL that apply printed
#
# In another terminal, deploy a version that passes its health check but fails requests. It is reverted:
#
#   berth apply -var hello=/tmp/hello -var version=v2 -var failing=true -f examples/apply/canary.hcl
#
# Without -var failing=true, the version passes both steps and is promoted.

variable "hello" {
  type        = string
  default     = "/usr/local/bin/hello"
  description = "Path of the examples/hello binary on every node."
}

variable "version" {
  type        = string
  default     = "v1"
  description = "Version that the program reports."
}

variable "failing" {
  type        = bool
  default     = false
  description = "Whether this version answers with status 500."
}

load_balancer "shop" {
  listener "https" {
    port = 8443
    tls {} # a certificate from the cluster's CA
    route { service = "shop" }
  }
}

job "shop" {
  group "web" {
    count = 2

    update {
      canary           = "1"
      promote          = "healthy" # after the last step
      min_healthy_time = "1s"

      traffic {
        steps        = [20, 50]
        interval     = "5s"
        min_requests = 20
      }
    }

    network {
      port "http" {}
    }

    service "shop" {
      port = "http"

      check "http" {
        path     = "/healthz"
        interval = "1s"
        timeout  = "1s"
      }
    }

    task "server" {
      driver = "exec"

      config {
        command = "/hello"

        mount {
          host_path = var.hello
          path      = "/hello"
        }
      }

      env {
        VERSION = var.version
        FAILING = var.failing
      }

      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
