locals {
  port       = var.port != 0 ? var.port : pack.ports.client
  memory_mib = tonumber(regex("^[0-9]+", var.memory)) * (can(regex("GiB$", var.memory)) ? 1024 : 1)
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
    healthy_deadline  = "1h"
    progress_deadline = "75m"
    order             = ["${pack.name}-rw"]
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
      dynamic "port" {
        when = var.metrics
        content {
          name   = "metrics"
          static = pack.ports.metrics
        }
      }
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
      check "replicating" {
        type         = "script"
        command      = ["/bin/sh", "/local/action.sh", "is-ready"]
        interval     = "3s"
        timeout      = "10s"
        start_period = "1h"
      }
    }
    service {
      name = "${pack.name}-rw"
      port = "client"
      check "primary" {
        type              = "script"
        on                = "routing"
        command           = ["/bin/sh", "/local/action.sh", "is-primary"]
        interval          = "2s"
        timeout           = "10s"
        failure_threshold = 1
      }
    }
    dynamic "service" {
      when = var.metrics
      content {
        name = "${pack.name}-metrics"
        port = "metrics"
        tags = ["metrics"]
      }
    }

    task "server" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "2m"

      config {
        image      = var.image
        entrypoint = ["/bin/sh", "/local/start.sh"]
      }
      env = {
        HOME            = "/tmp"
        NAME            = pack.name
        MEMBERS         = "${pack.name}-members.${pack.namespace}.berth"
        LOCALDOMAIN     = "berth" # a stopped member's name must fail quickly, without the node's search domains
        MEMORY_MIB      = "${local.memory_mib}"
        DATABASE        = var.database
        MAX_CONNECTIONS = "${var.max_connections}"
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
        for_each = ["lib.sh", "start.sh", "action.sh", "role.bash", "member.js"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        for_each = ["password", "root-password", "peer-key", "ca-seed"]
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.value}"
          data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms       = "0400"
          change_mode = "none"
        }
      }
      template {
        destination = "replicas"
        data        = "{{ (var \"${pack.name}/cluster\").replicas }}"
        change_mode = "none"
        splay       = "1ms"
      }
      dynamic "template" {
        for_each = merge(local.store_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = "none" # start.sh loads a renewed certificate
        }
      }
    }
  }
}
