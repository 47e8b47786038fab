locals {
  port   = var.port != 0 ? var.port : pack.ports.client
  action = ["sh", "/local/action.sh"]
  topic  = "[A-Za-z0-9_-]{1,127}"
  user   = "[A-Za-z0-9_-]{1,64}"

  settings = merge({
    flushDiskType            = var.synchronous ? "SYNC_FLUSH" : "ASYNC_FLUSH"
    allAckInSyncStateSet     = tostring(var.synchronous)
    minInSyncReplicas        = var.synchronous ? min(var.replicas, 2) : 1
    autoCreateTopicEnable    = "false"
    cleanFileForciblyEnable  = "false" # a full volume refuses messages, instead of deleting unexpired ones
    registerNameServerPeriod = 10000   # a restarted name server has no routes until then
    timerFlushIntervalMs     = 15000   # each flush scans the 37 MiB of the timer wheel, even when idle
    maxHashSlotNum           = 500000
    maxIndexNum              = 2000000
  }, var.settings)
}

job {
  name = pack.name

  update {
    order             = ["${pack.name}-master"]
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
      port "broker" { static = pack.ports.broker }
      port "vip" { static = pack.ports.broker - 2 } # RocketMQ derives this number
      port "replication" { static = pack.ports.replication }
      port "controller" { static = pack.ports.controller }
      port "health" { static = pack.ports.health }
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
        port              = "health"
        path              = "/ready"
        interval          = "2s"
        timeout           = "10s"
        failure_threshold = 2
      }
    }
    service {
      name = "${pack.name}-master"
      port = "broker"
      check "space" {
        type     = "http"
        port     = "health"
        path     = "/space"
        interval = "5s"
        timeout  = "10s"
      }
      check "master" {
        type              = "http"
        on                = "routing"
        port              = "health"
        path              = "/master"
        interval          = "2s"
        timeout           = "10s"
        failure_threshold = 1
      }
    }
    service {
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }

    task "rocketmq" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "1m"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "sh", "/local/start.sh"]
      }
      env {
        DOMAIN      = "${pack.name}-members.${pack.namespace}.berth"
        LOCALDOMAIN = "berth" # a stopped member's name must fail quickly, without the node's search domains
        REPLICAS    = var.replicas
        TLS         = var.tls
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
        for_each = [
          "start.sh", "java.sh", "logback.xml", "Actions.java", "CommitLogFiles.java", "Config.java", "Election.java",
          "Member.java", "Monitor.java", "Peers.java", "ReplicatedStore.java", "RouteGuard.java",
        ]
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
        for_each = { password = "none", admin-password = "restart", ca-seed = "restart" }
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
