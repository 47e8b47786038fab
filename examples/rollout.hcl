# A web service with rolling updates. A canary starts first and gets no traffic until it is
# promoted. Then the instances are replaced one at a time. An unhealthy version is reverted
# automatically.
#
#   go build -o /tmp/hello ./examples/hello
#   berth job run -var hello=/tmp/hello examples/rollout.hcl
#
# Deploy a new version and promote it (berth job plan with the same arguments previews it):
#
#   berth job run -var hello=/tmp/hello -var version=v2 examples/rollout.hcl
#   berth deployment promote DEPLOYMENT   # once the canary is healthy
#
# Deploy a broken version. Its canary never becomes healthy, and the job is reverted:
#
#   berth job run -var hello=/tmp/hello -var version=v3 -var broken=true -var patience=10s examples/rollout.hcl
#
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

variable "patience" {
  type        = string
  default     = "1m"
  description = "Time limit for a new instance to become healthy."
}

variable "broken" {
  type        = bool
  default     = false
  description = "Whether this version fails its health check."
}

job "shop" {
  group "web" {
    count = 3

    update {
      max_parallel     = "1"          # instances replaced at a time
      canary           = "1"          # in addition to the old instances; "100%" is blue-green
      promote          = "manual"     # with berth deployment promote; "healthy" is automatic
      min_healthy_time = "1s"         # checks must pass for this long
      healthy_deadline = var.patience # an instance that takes longer is unhealthy

      # 0 fails the rollout on the first unhealthy instance. With a longer deadline, it fails
      # when no instance has become healthy for that long.
      progress_deadline = "0s"
      auto_revert       = true # on failure, revert to the last successful version
    }

    # An instance leaves discovery before it stops, so that clients that have just resolved it
    # are still served.
    shutdown_delay = "2s"

    spread {
      attribute = "node.name"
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
        BROKEN  = var.broken
      }

      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
