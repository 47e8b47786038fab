locals {
  port = var.port != 0 ? var.port : pack.ports.openwire
}

job {
  name = pack.name

  update {
    min_healthy_time  = "2s"
    healthy_deadline  = "10m"
    progress_deadline = "15m"
  }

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
      port "openwire" { static = local.port }
      port "stomp" { static = pack.ports.stomp }
    }

    volume "data" {
      source = "${pack.name}-data"
      per_instance {
        size   = var.size
        pool   = var.pool
        owner  = "999:999"
        follow = true
      }
    }

    service {
      name = "${pack.name}-members"
      port = "openwire"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = pack.name
      port = "openwire"
      # The broker opens its last connector after it has recovered its store.
      check "tcp" {
        port     = "stomp"
        interval = "3s"
      }
    }
    service {
      name = "${pack.name}-stomp"
      port = "stomp"
      check "tcp" { interval = "3s" }
    }

    task "activemq" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "60s"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "sh", "/local/start.sh"]
      }
      env {
        DOMAIN      = "${pack.name}-members.${pack.namespace}.berth"
        LOCALDOMAIN = "berth"
      }
      # A resize in place would not change the heap, so a new size must replace the instance.
      meta = { memory = var.memory }
      resources {
        cpu    = var.cpu
        memory = var.memory
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      dynamic "template" {
        for_each = ["start.sh", "activemq.xml", "log4j.properties"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      template {
        destination = "$${BERTH_SECRETS_DIR}/passwords.properties"
        perms       = "0400"
        data        = <<-END
          app.password={{ (var "${pack.name}/password").value }}
          network.password={{ (var "${pack.name}/network-password").value }}
        END
      }
    }
  }
}
