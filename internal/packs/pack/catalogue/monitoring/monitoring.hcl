locals {
  port   = var.port != 0 ? var.port : pack.ports.http
  scheme = var.tls || var.tls_certificate != "" ? "https" : "http"
  url    = "${local.scheme}://127.0.0.1:${local.port}"

  config_files = var.scope == "network" ? tomap({
    "prometheus.yml" = "${file("files/prometheus.yml")}{{ $services := ${jsonencode(join(" ", distinct(var.services)))} }}${file("files/network.yml")}"
  }) : tomap({ "prometheus.yml" = "${file("files/prometheus.yml")}${file("files/cluster.yml")}", "ca.pem" = "{{ (api).ca }}" })
  secret_files = {
    password = "{{ (var \"${pack.name}/password\").value }}"
    ca-seed  = "{{ (var \"${pack.name}/ca-seed\").value }}"
    # The user's certificate does not have the member's own address.
    curlrc = "silent\nshow-error\ninsecure\nheader = \"Authorization: Basic {{ base64Encode (print \"admin:\" (var \"${pack.name}/password\").value) }}\"\n"
  }
}

job {
  name = pack.name

  update { min_healthy_time = "2s" }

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
      port "http" { static = local.port }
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
      name = pack.name
      port = "http"
      tags = ["m$${BERTH_ALLOC_INDEX}"]
      check "data" {
        type              = "script"
        command           = ["sh", "/local/store.sh", "check"]
        interval          = "15s"
        timeout           = "10s"
        failure_threshold = 1
      }
      check "ready" {
        type    = "script"
        command = ["curl", "--fail", "--config", "/secrets/curlrc", "${local.url}/-/ready"]
      }
    }

    task "prometheus" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "60s"
      config {
        image      = pack.image
        entrypoint = ["tini", "--", "sh", "/local/start.sh"]
      }
      env {
        OWN_ALERTS    = var.alertmanager_config != "" ? "${pack.name}-alertmanager" : ""
        ALERTMANAGERS = jsonencode(var.alertmanagers)
        INTERVAL      = var.interval
        RETENTION     = var.retention
        SCHEME        = local.scheme
      }
      dynamic "identity" {
        when = var.scope != "network"
        content {
          audience = ["berth"]
          scrape   = var.scope
          ttl      = "24h" # outlasts an outage of the leader
        }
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
        for_each = merge(
          { for name in ["start.sh", "web.sh", "query.sh"] : name => file("files/${name}") },
          { "alerts.yml" = var.scope == "network" ? "" : file("files/alerts.yml"), "rules.yml" = var.rules },
        )
        content {
          destination = template.key
          data        = "{{ base64Decode \"${base64encode(template.value)}\" }}" # rules contain templates of their own
        }
      }
      dynamic "template" {
        for_each = local.config_files
        content {
          destination   = template.key
          data          = template.value
          change_mode   = "signal"
          change_signal = "SIGHUP"
        }
      }
      dynamic "template" {
        for_each = merge(local.store_templates, local.tls_templates)
        content {
          destination = template.key
          data        = template.value.data
          perms       = template.value.perms
          change_mode = "none" # Prometheus reads its certificate for each connection
        }
      }
      dynamic "template" {
        for_each = local.secret_files
        content {
          destination = "$${BERTH_SECRETS_DIR}/${template.key}"
          perms       = "0400"
          data        = template.value
        }
      }
    }
  }
}
