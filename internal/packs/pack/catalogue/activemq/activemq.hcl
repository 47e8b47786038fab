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
      port "tls" { static = pack.ports.tls }
      port "stomp_tls" { static = pack.ports.stomp_tls }
      port "metrics" { static = pack.ports.metrics }
    }

    volume "data" {
      source = "${pack.name}-data"
      per_instance {
        size   = var.size
        pool   = var.pool
        owner  = "999:999"
        follow = true
        dynamic "backup" {
          for_each = local.backups
          content {
            target   = backup.value.target
            schedule = backup.value.schedule
            keep     = backup.value.keep
          }
        }
      }
    }

    service {
      name = "${pack.name}-members"
      port = "openwire"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }
    service {
      name = pack.name
      port = "openwire"
      check "data" {
        type              = "script"
        command           = ["/bin/sh", "/local/store.sh", "usable"]
        timeout           = "10s"
        failure_threshold = 1
      }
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
        for_each = ["start.sh", "Member.java", "activemq.xml", "log4j.properties"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        for_each = ["password", "network-password", "ca-seed"]
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.value}"
          data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms       = "0400"
        }
      }
      dynamic "template" {
        for_each = merge(local.store_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = template.value.change_mode
        }
      }
    }
  }
}
