# A web service with health checks. Readiness checks control traffic and rollouts, and a failing
# liveness check restarts the task.
#
#   go build -o /tmp/hello ./examples/hello
#   berth job run -var hello=/tmp/hello examples/checks.hcl
#
variable "hello" {
  type        = string
  default     = "/usr/local/bin/hello"
  description = "Path of the examples/hello binary on every node."
}

job "checks" {
  group "web" {
    count = 2

    # A new instance is healthy once its readiness checks have passed continuously for 3 s, and
    # unhealthy if that takes more than a minute.
    update {
      min_healthy_time = "3s"
      healthy_deadline = "1m"
    }

    # A stopping instance leaves discovery immediately and keeps running for 2 s, to serve
    # clients that have just resolved it.
    shutdown_delay = "2s"

    # This policy also limits restarts after failed liveness checks.
    restart {
      attempts = 5
      interval = "5m"
      delay    = "1s"
    }

    network {
      port "http" {}
    }

    service "web" {
      port = "http"
      tags = ["example"]

      meta {
        node = "${node.name}"
      }

      # Checks are readiness checks by default.
      check "http" {
        path     = "/healthz"
        interval = "2s"
        timeout  = "1s"
      }

      # The command runs inside the task and passes with exit code 0.
      check "files" {
        type     = "script"
        task     = "server"
        command  = ["/bin/sh", "-c", "test ! -e $BERTH_TASK_DIR/maintenance || { echo 'under maintenance'; exit 1; }"]
        interval = "2s"
      }

      # Liveness: three consecutive failures restart the task.
      check "alive" {
        type         = "tcp"
        on           = "liveness"
        interval     = "5s"
        start_period = "10s"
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

      resources {
        cpu    = "100m"
        memory = "64MiB"
      }
    }
  }
}
