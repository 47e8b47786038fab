# One active instance and two on standby. Scaling up wakes a standby instance without a restart.
#
#   go build -o /tmp/hello ./examples/hello
#   berth job run -var hello=/tmp/hello examples/standby.hcl
#   berth job scale standby web 2
#
variable "hello" {
  type        = string
  default     = "/usr/local/bin/hello"
  description = "Path of the examples/hello binary on every node."
}

job "standby" {
  group "web" {
    count = 1

    scaling {
      max     = 5
      standby = 2
    }

    network {
      port "http" {}
    }

    service "standby" {
      port = "http"

      # An instance is warm, and its grant is reduced, once this check passes.
      check "http" {
        path     = "/healthz"
        interval = "1s"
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
    }
  }
}
