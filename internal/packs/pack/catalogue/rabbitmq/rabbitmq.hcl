locals {
  port   = var.port != 0 ? var.port : pack.ports.amqp
  domain = "${pack.name}-members.${pack.namespace}.berth"
  # No scheduler waits busily. Tools must use the same tick time as the members.
  erlang = "+sbwt none +sbwtdcpu none +sbwtdio none -kernel net_ticktime 15"
}

# The count is in a variable, so that scaling restarts no member.
var {
  name  = "${pack.name}/members"
  items = { count = tostring(var.replicas) }
}

job {
  name = pack.name

  update {
    min_healthy_time  = "5s"
    healthy_deadline  = "10m"
    progress_deadline = "15m"
  }

  group "member" {
    count = var.replicas

    # After a restart of all members, each waits for the one that stopped last.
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
      port "amqp" { static = local.port }
      port "management" { static = pack.ports.management }
      port "cluster" { static = pack.ports.cluster }
      port "epmd" { static = pack.ports.epmd }
      port "tls" { static = pack.ports.tls }
      port "management_tls" { static = pack.ports.management_tls }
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
      port = "cluster"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
    }
    service {
      name = "${pack.name}-metrics"
      port = "metrics"
      tags = ["metrics"]
    }
    service {
      name = pack.name
      port = "amqp"
      check "serving" {
        type     = "script"
        command  = ["bash", "/local/check.sh", "ready"]
        interval = "3s"
        timeout  = "10s"
      }
      check "partition" {
        type     = "script"
        on       = "liveness"
        command  = ["bash", "/local/check.sh", "connected"]
        interval = "15s"
        timeout  = "10s"
      }
    }
    service {
      name = "${pack.name}-management"
      port = "management"
      check "tcp" { on = "routing" }
    }

    task "rabbitmq" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "60s"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "python3", "/local/member.py", "start"]
      }
      env {
        DOMAIN                              = local.domain
        HOME                                = "/secrets"
        LOCALDOMAIN                         = "berth"
        PATH                                = "/usr/lib/rabbitmq/bin:/usr/local/bin:/usr/bin:/bin"
        ERL_CRASH_DUMP_SECONDS              = "0"
        ERL_EPMD_PORT                       = tostring(pack.ports.epmd)
        ERL_INETRC                          = "/local/inetrc"
        RABBITMQ_CONFIG_FILE                = "/secrets/rabbitmq.conf"
        RABBITMQ_CONF_ENV_FILE              = "/tmp/rabbitmq-env.conf"
        RABBITMQ_CTL_ERL_ARGS               = "+S 1 ${local.erlang}"
        RABBITMQ_DIST_PORT                  = tostring(pack.ports.cluster)
        RABBITMQ_ENABLED_PLUGINS_FILE       = "/local/enabled_plugins"
        RABBITMQ_LOGS                       = "-"
        RABBITMQ_LOG_BASE                   = "/tmp"
        RABBITMQ_MNESIA_BASE                = "/data/rabbitmq"
        RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS = local.erlang
        RABBITMQ_USE_LONGNAME               = "true"
      }
      # A resize in place would not change the memory alarm, so a new size must replace the instance.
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
        for_each = ["member.py", "check.sh", "rabbitmq.conf"]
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
      template {
        destination = "enabled_plugins"
        data        = "[rabbitmq_management, rabbitmq_prometheus].\n"
      }
      template {
        destination = "inetrc"
        data        = "{hosts_file, \"/tmp/hosts\"}.\n{lookup, [file, native]}.\n"
      }
      template {
        destination = "$${BERTH_SECRETS_DIR}/.erlang.cookie"
        perms       = "0400"
        data        = "{{ (var \"${pack.name}/cookie\").value }}"
      }
      dynamic "template" {
        for_each = ["password", "ca-seed"]
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.value}"
          data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
          perms       = "0400"
          change_mode = template.value == "password" ? "none" : "restart"
        }
      }
      dynamic "template" {
        for_each = merge(local.store_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = "none" # member.py loads a renewed certificate
        }
      }
    }
  }
}
