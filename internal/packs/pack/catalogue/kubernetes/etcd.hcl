job {
  name = "${pack.name}-etcd"

  update {
    max_parallel     = 1
    min_healthy_time = "5s"
  }

  group "member" {
    count = var.etcd_members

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
      port "client" { static = pack.ports.etcd }
      port "peer" { static = pack.ports.peer }
      port "metrics" { static = pack.ports.metrics }
    }

    volume "data" {
      source = "${pack.name}-etcd"
      per_instance {
        size   = var.size
        pool   = var.pool == "" && var.etcd_members > 1 ? "local" : var.pool # the members hold the copies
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
      name = "${pack.name}-etcd-members"
      port = "peer"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }
    service {
      name = "${pack.name}-etcd"
      port = "metrics"
      check "data" {
        type              = "script"
        command           = ["/bin/sh", "/local/store.sh", "check"]
        interval          = "15s"
        timeout           = "10s"
        failure_threshold = 1
      }
      check "http" {
        path     = "/health"
        interval = "2s"
      }
    }

    task "etcd" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "30s"

      config {
        image      = pack.image
        entrypoint = ["tini", "--", "/bin/sh", "/local/etcd.sh"]
      }
      env = {
        NAME        = "m$${BERTH_ALLOC_INDEX}.${pack.name}-etcd-members.${local.domain}"
        MEMBERS     = join(" ", local.etcd_members)
        CLUSTER     = join(",", [for member in local.etcd_members : "${member}=https://${member}:${pack.ports.peer}"])
        LOCALDOMAIN = "berth" # a stopped member's name must fail quickly, without the node's search domains
      }
      resources {
        cpu        = "100m"
        memory     = local.bursts ? "256MiB" : "1GiB"
        memory_max = local.bursts ? "4GiB" : "2GiB"
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      dynamic "template" {
        for_each = ["pki.sh", "etcd.sh"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        for_each = local.store_templates
        content {
          destination = template.key
          data        = template.value.data
          change_mode = "none"
        }
      }
      dynamic "template" {
        for_each = ["etcd-key", "encryption-key"]
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.value}"
          data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms       = "0400"
          change_mode = "none"
        }
      }
    }
  }
}
