# A web server whose root is not root on the node, and a debugger that sees its processes.
#
#   berth job run examples/containers/isolated.hcl
#   berth alloc exec -task debug ALLOC ps
#   berth alloc exec -task web ALLOC cat /proc/self/uid_map

variable "image" {
  default = "busybox"
}

job "isolated" {
  group "web" {
    user_namespace = true
    disk           = "200MiB"
    enforce_disk   = true

    network {
      port "http" {
        to = 80
      }
    }

    task "web" {
      driver = "container"
      config {
        image    = var.image
        command  = "httpd"
        args     = ["-f", "-h", "/local"]
        pid_mode = "group"
      }
      template {
        destination = "${BERTH_TASK_DIR}/index.html"
        data        = "hello from a user namespace\n"
      }
    }

    task "debug" {
      driver = "container"
      config {
        image    = var.image
        command  = "sleep"
        args     = ["86400"]
        pid_mode = "group"
      }
      lifecycle {
        hook    = "prestart"
        sidecar = true
      }
    }
  }
}
