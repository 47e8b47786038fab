job {
  name = pack.name

  update {
    min_healthy_time = "1s"
  }

  group "member" {
    count = var.replicas
    stateful {}

    volume "data" {
      source = "${pack.name}-data"
      per_instance {
        size = "64MiB"
      }
    }

    task "count" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["/local/start.sh"]
      }
      env {
        UNIT = var.unit
      }
      template {
        destination = "start.sh"
        data        = file("files/start.sh")
      }
      template {
        destination = "${BERTH_SECRETS_DIR}/token"
        data        = "{{ (var \"${pack.name}/token\").value }}"
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }
  }
}
