locals {
  port = var.port != 0 ? var.port : pack.ports.client
}

# The count is in a variable, so that scaling restarts no member.
var {
  name  = "${pack.name}/members"
  items = { count = tostring(var.replicas) }
}

job {
  name = pack.name

  update {
    order             = ["${pack.name}-leader"]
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
      port "client" { static = local.port }
      port "quorum" { static = pack.ports.quorum }
      port "election" { static = pack.ports.election }
      port "tls" { static = pack.ports.tls }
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
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }
    service {
      name = pack.name
      port = "client"
      check "voting" {
        type     = "script"
        command  = ["bash", "/local/check.sh", "leader|follower"]
        interval = "3s"
        timeout  = "5s"
      }
    }
    service {
      name = "${pack.name}-leader"
      port = "client"
      check "leader" {
        type              = "script"
        on                = "routing"
        command           = ["bash", "/local/check.sh", "leader"]
        interval          = "3s"
        timeout           = "5s"
        failure_threshold = 1
      }
    }

    task "zookeeper" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "30s"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "python3", "/local/member.py", "start"]
      }
      env {
        DOMAIN              = "${pack.name}-members.${pack.namespace}.berth"
        LOCALDOMAIN         = "berth"
        PYTHONPYCACHEPREFIX = "/tmp/pyc"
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
        for_each = ["member.py", "check.sh", "zoo.cfg"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      template {
        destination = "count"
        data        = "{{ (var \"${pack.name}/members\").count }}"
        change_mode = "none"
      }
      dynamic "template" {
        for_each = ["password", "admin-password", "ca-seed"]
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
