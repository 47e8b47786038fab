locals {
  port       = var.port != 0 ? var.port : pack.ports.client
  memory_mib = tonumber(regex("^[0-9]+", var.memory)) * (can(regex("GiB$", var.memory)) ? 1024 : 1)
}

job {
  name = pack.name

  update {
    max_parallel     = 1
    min_healthy_time = "2s"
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
      port "metrics" { static = pack.ports.metrics }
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
      check "listening" {
        type     = "tcp"
        interval = "2s"
      }
    }

    task "server" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "2m"

      config {
        image      = pack.image
        entrypoint = ["tini", "--", "/bin/sh", "/local/start.sh"]
        shm_size   = var.memory
        ulimits    = { nofile = "${var.max_connections + 100}" }
      }
      env = {
        CACHE_MIB       = "${floor(local.memory_mib * 3 / 4)}"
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
        for_each = ["start.sh", "stats.sh"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        for_each = ["password", "ca-seed"]
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.value}"
          data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms       = "0400"
        }
      }
      dynamic "template" {
        for_each = merge(local.tls_templates, local.metrics_templates)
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
