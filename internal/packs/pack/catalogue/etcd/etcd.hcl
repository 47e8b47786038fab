locals {
  port = var.port != 0 ? var.port : pack.ports.client
}

# The members read their number from a variable, so that scaling restarts none of them.
var {
  name  = "${pack.name}/cluster"
  items = { replicas = "${var.replicas}" }
}

job {
  name = pack.name

  update {
    max_parallel      = 1
    min_healthy_time  = "5s"
    healthy_deadline  = "10m"
    progress_deadline = "15m"
    order             = ["${pack.name}-leader"]
  }

  group "member" {
    count = var.replicas

    stateful { order = "parallel" }
    disruption { max_unavailable = "1" }
    restart {
      attempts  = 10
      interval  = "1m"
      max_delay = "10s"
      mode      = "delay"
    }

    network {
      mode = "host"
      port "client" { static = local.port }
      port "tls" { static = pack.ports.tls }
      port "peer" { static = pack.ports.peer }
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
      port = "peer"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = "${pack.name}-metrics"
      port = "client"
      tags = ["metrics"]
    }
    service {
      name = pack.name
      port = "client"
      check "data" {
        type              = "script"
        command           = ["/bin/sh", "/local/store.sh", "check"]
        interval          = "15s"
        timeout           = "10s"
        failure_threshold = 1
      }
      check "quorum" {
        type         = "http"
        path         = "/health?exclude=NOSPACE" # clients must reach a full database to delete keys
        interval     = "2s"
        timeout      = "10s"
        start_period = "10m"
      }
      check "voter" {
        type         = "script"
        command      = ["/bin/sh", "/local/action.sh", "is-ready"]
        interval     = "30s"
        timeout      = "10s"
        start_period = "10m"
      }
    }
    service {
      name = "${pack.name}-leader"
      port = "client"
      check "no-alarm" {
        type         = "http"
        path         = "/health"
        interval     = "5s"
        timeout      = "10s"
        start_period = "10m"
      }
      check "leader" {
        type              = "script"
        on                = "routing"
        command           = ["/bin/sh", "/local/action.sh", "is-leader"]
        interval          = "5s"
        timeout           = "10s"
        failure_threshold = 1
      }
    }

    task "server" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "30s"

      config {
        image      = pack.image
        entrypoint = ["tini", "--", "/bin/sh", "/local/start.sh"]
      }
      env = {
        MEMBERS     = "${pack.name}-members.${pack.namespace}.berth"
        LOCALDOMAIN = "berth" # a stopped member's name must fail quickly, without the node's search domains
        HISTORY     = var.history
      }
      resources {
        cpu    = var.cpu
        memory = var.memory
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      dynamic "template" {
        for_each = ["lib.sh", "start.sh", "action.sh"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        for_each = ["password", "peer-key"]
        content {
          destination   = "$${BERTH_SECRETS_DIR}/${template.value}"
          data          = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms         = "0400"
          change_mode   = template.value == "password" ? "script" : "none"
          change_script = template.value == "password" ? ["/bin/sh", "/local/action.sh", "set-password"] : null
          splay         = "1ms"
        }
      }
      dynamic "template" {
        for_each = merge(local.store_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = "none" # etcd reads its certificate for each connection
        }
      }
      template {
        destination = "replicas"
        data        = "{{ (var \"${pack.name}/cluster\").replicas }}"
        change_mode = "none"
        splay       = "1ms"
      }
    }
  }
}
