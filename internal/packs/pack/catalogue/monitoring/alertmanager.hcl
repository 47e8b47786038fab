dynamic "job" {
  when = var.alertmanager_config != ""
  content {
    name = "${pack.name}-alertmanager"

    update { min_healthy_time = "2s" }

    group "member" {
      count = var.replicas

      stateful { order = "parallel" }
      disruption { max_unavailable = "1" }
      restart {
        attempts  = 20
        interval  = "5m"
        max_delay = "15s"
        mode      = "delay"
      }

      network {
        mode = "host"
        port "http" { static = pack.ports.alertmanager }
        port "gossip" { static = pack.ports.gossip }
      }

      volume "data" {
        source = "${pack.name}-alertmanager"
        per_instance {
          size   = "512MiB"
          pool   = var.pool == "" && var.replicas > 1 ? "local" : var.pool # the members hold the copies
          owner  = "999:999"
          follow = true
        }
      }

      service {
        name = "${pack.name}-alertmanager-members"
        port = "gossip"
      }
      service {
        name = "${pack.name}-alertmanager"
        port = "http"
        check "ready" {
          type    = "script"
          command = ["curl", "--fail", "--config", "/secrets/curlrc", "${local.scheme}://127.0.0.1:${pack.ports.alertmanager}/-/ready"]
        }
      }

      task "alertmanager" {
        driver = "container"
        user   = "999:999"
        config {
          image      = pack.image
          entrypoint = ["tini", "--", "sh", "/local/start.sh"]
        }
        env {
          MEMBERS = var.replicas > 1 ? "${pack.name}-alertmanager-members.${pack.namespace}.berth" : ""
          SCHEME  = local.scheme
        }
        resources {
          cpu    = "100m"
          memory = "128MiB"
        }
        volume_mount {
          volume      = "data"
          destination = "/data"
        }

        dynamic "template" {
          for_each = { "start.sh" = file("files/alertmanager.sh"), "amtool.sh" = file("files/amtool.sh"), "web.sh" = file("files/web.sh"), "tls.sh" = file("files/berth/tls.sh") }
          content {
            destination = template.key
            data        = template.value
          }
        }
        template {
          destination   = "$${BERTH_SECRETS_DIR}/alertmanager.yml"
          perms         = "0400"
          data          = "{{ (var \"${var.alertmanager_config}\").config }}"
          change_mode   = "signal"
          change_signal = "SIGHUP"
        }
        dynamic "template" {
          for_each = local.secret_files
          content {
            destination = "$${BERTH_SECRETS_DIR}/${template.key}"
            perms       = "0400"
            data        = template.value
          }
        }
      }
    }
  }
}
