job {
  name = pack.name

  update {
    min_healthy_time = "2s"
  }

  group "web" {
    count = var.replicas

    network {
      mode = "host"
      port "http" {
        static = pack.ports.http
      }
    }

    service {
      name = pack.name
      port = "http"
      check "tcp" {
        interval = "2s"
      }
    }

    task "web" {
      driver = "container"
      config {
        image      = pack.image
        entrypoint = ["/bin/sh", "/local/start.sh"]
      }
      env {
        GREETING = var.greeting
      }
      template {
        destination = "start.sh"
        data        = file("files/start.sh")
      }
      template {
        destination = "${BERTH_SECRETS_DIR}/httpd.conf"
        data        = "/:admin:{{ (var \"${pack.name}/password\").value }}\n"
      }
    }
  }
}
