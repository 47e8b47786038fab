locals {
  port     = var.port != 0 ? var.port : pack.ports.client
  protocol = var.tls ? "SASL_SSL" : "SASL_PLAINTEXT"
  domain   = "${pack.name}-members.${pack.namespace}.berth"
  action   = ["sh", "/local/action.sh"]
  topic    = "[A-Za-z0-9._-]{1,249}"
  user     = "[A-Za-z0-9._-]{1,64}"

  copies = min(var.replicas, 3)
  quorum = min(var.replicas, 2)
  settings = merge({
    "default.replication.factor"                       = local.copies
    "min.insync.replicas"                              = local.quorum
    "offsets.topic.replication.factor"                 = local.copies
    "transaction.state.log.replication.factor"         = local.copies
    "transaction.state.log.min.isr"                    = local.quorum
    "share.coordinator.state.topic.replication.factor" = local.copies
    "share.coordinator.state.topic.min.isr"            = local.quorum
    "auto.create.topics.enable"                        = "false"
    "log.segment.bytes"                                = 134217728 # retention deletes whole segments
    "log.cleaner.dedupe.buffer.size"                   = 33554432  # the default would take most of a small heap
  }, var.fsync ? { "log.flush.interval.messages" = 1 } : {}, var.settings)
}

job {
  name = pack.name

  update {
    min_healthy_time  = "5s"
    healthy_deadline  = "30m"
    progress_deadline = "35m"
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
      port "client" { static = local.port }
      port "internal" { static = pack.ports.internal }
      port "controller" { static = pack.ports.controller }
      port "metrics" { static = pack.ports.metrics }
    }

    volume "data" {
      source = "${pack.name}-data"
      per_instance {
        size   = var.size
        pool   = var.pool == "" && var.replicas > 1 ? "local" : var.pool # the members hold the copies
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
      port = "client"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = pack.name
      port = "client"
      check "in-sync" {
        type              = "http"
        port              = "metrics"
        path              = "/ready"
        interval          = "2s"
        timeout           = "10s"
        failure_threshold = 2
      }
    }
    service {
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }

    task "kafka" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "1m"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "sh", "/local/start.sh"]
      }
      env {
        SERVICE         = "${pack.name}.${pack.namespace}.berth"
        DOMAIN          = local.domain
        REPLICAS        = var.replicas
        CLIENT_PROTOCOL = local.protocol
        LOCALDOMAIN     = "berth" # a stopped member's name must fail quickly, without the node's search domains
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
        for_each = merge(local.store_templates, local.java_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = "none" # the member reloads its certificate
        }
      }
      dynamic "template" {
        for_each = ["start.sh", "java.sh", "Actions.java", "Config.java", "Member.java", "Monitor.java", "Volume.java"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      # The values are encoded, because they are not a template.
      template {
        destination = "settings"
        data        = "{{ base64Decode \"${base64encode(join("", [for name, value in local.settings : "${name}=${value}\n"]))}\" }}"
      }
      dynamic "template" {
        for_each = { password = "none", admin-password = "restart" }
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.key}"
          perms       = "0400"
          data        = "{{ (var \"${pack.name}/${template.key}\").value }}"
          change_mode = template.value
          splay       = "1ms"
        }
      }
    }
  }
}
