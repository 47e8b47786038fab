locals {
  member_tasks = {
    etcd     = { files = ["etcd.py", "shrink.py"], secrets = ["cluster"], cpu = "50m", memory = "192MiB" }
    postgres = { files = ["postgres.py", "run_patroni.py", "bootstrap.py", "export.py", "admin.py", "passwords.py", "wal.sh"], secrets = concat(["cluster", "password", "superuser"], var.metrics ? ["metrics"] : []), cpu = var.cpu, memory = var.memory }
    pooler   = { files = ["pooler.py"], secrets = ["cluster"], cpu = "100m", memory = "128MiB" }
  }
  reload = ["sh", "-c", "psql -c 'SELECT pg_reload_conf()' || true"] # a server that is down reads its files when it starts
}

job {
  name = pack.name

  update {
    order             = ["${pack.name}-rw"]
    max_parallel      = 1
    min_healthy_time  = var.replicas > 1 ? "10s" : "2s" # time for Patroni to choose a synchronous replica
    healthy_deadline  = "1h"
    progress_deadline = "70m"
  }

  group "member" {
    count = var.replicas
    stateful { order = "parallel" }
    disruption { max_unavailable = "1" }
    restart {
      attempts = 5
      interval = "1m"
      mode     = "delay"
    }

    constraint { operator = "distinct_hosts" }
    affinity { # apart from the archive
      attribute = "node.id"
      operator  = "distinct_property"
      among     = pack.name
      weight    = 100
    }

    network {
      mode = "host"
      dynamic "port" {
        for_each = concat(["sql", "patroni", "etcd", "peer"], keys(local.sidecars))
        content {
          name     = port.value
          static   = local.ports[port.value]
          protocol = "tcp"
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
      }
    }

    service {
      name = "${pack.name}-members"
      port = "peer"
      tags = ["m${BERTH_ALLOC_INDEX}"]
    }
    dynamic "service" {
      for_each = merge({
        ""    = { on = "readiness", path = "/read-only?lag=1GB" }
        "-rw" = { on = "routing", path = "/primary" }
        "-ro" = { on = "routing", path = var.replicas > 1 ? "/replica" : "/primary" }
      }, var.pooler != "off" ? { "-pooler" = { on = "routing", path = "/primary" } } : {})
      content {
        name = "${pack.name}${service.key}"
        port = service.key == "-pooler" ? "pooler" : "sql"
        dynamic "check" {
          when = service.key == ""
          content {
            name              = "data"
            type              = "script"
            task              = "postgres"
            command           = ["sh", "/local/store.sh", "check"]
            interval          = "15s"
            timeout           = "10s"
            failure_threshold = 1
          }
        }
        dynamic "check" {
          when = service.key == "" && var.pooler != "off"
          content {
            name         = "pooler"
            type         = "tcp"
            port         = "pooler"
            start_period = "2m"
          }
        }
        check "patroni" {
          type              = "http"
          on                = service.value.on
          port              = "patroni"
          path              = service.value.path
          method            = "HEAD"
          tls               = true
          tls_skip_verify   = true
          interval          = service.key == "-rw" ? "1s" : "2s"
          failure_threshold = 2
          start_period      = service.key == "" ? "2m" : null
        }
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
    dynamic "task" {
      when = var.metrics
      content {
        name   = "metrics"
        driver = "container"
        user   = "998:998" # newer exporters connect wherever a request asks, so this one must not reach the trusted socket
        lifecycle {
          hook    = "poststart"
          sidecar = true
        }
        config {
          image      = pack.image
          entrypoint = ["prometheus-postgres-exporter", "--web.listen-address=:${local.ports.metrics}", "--log.level=error"]
        }
        env {
          DATA_SOURCE_URI       = "127.0.0.1:${local.ports.sql}/postgres?sslmode=require"
          DATA_SOURCE_USER      = "berth_metrics"
          DATA_SOURCE_PASS_FILE = "/secrets/metrics"
        }
        template {
          destination = "$${BERTH_SECRETS_DIR}/metrics"
          data        = "{{ (var \"${pack.name}/metrics\").value }}"
          perms       = "0400"
        }
        resources {
          cpu    = "20m"
          memory = "64MiB"
        }
      }
    }

    dynamic "task" {
      for_each = { for name, t in local.member_tasks : name => t if name != "pooler" || var.pooler != "off" }
      content {
        name         = task.key
        driver       = "container"
        user         = "999:999"
        kill_timeout = task.key == "postgres" ? "2m" : "10s"
        # A sidecar stops last, so Patroni can still release the leader's lock.
        dynamic "lifecycle" {
          when = task.key == "etcd"
          content {
            hook    = "prestart"
            sidecar = true
          }
        }
        config {
          image      = pack.image
          entrypoint = ["tini", "--", "python3", "/local/${task.key}.py"]
          shm_size   = "256MiB"
          tmpfs { path = "/run/postgresql" }
        }
        env {
          PGHOST              = "/run/postgresql"
          PGPORT              = local.ports.sql
          PGUSER              = "postgres"
          PYTHONPYCACHEPREFIX = "/tmp/pycache"
        }
        # A resize in place would not change shared_buffers, so a new size must replace the instance.
        meta = { memory = task.value.memory }
        resources {
          cpu    = task.value.cpu
          memory = task.value.memory
        }
        volume_mount {
          volume      = "data"
          destination = "/data"
        }
        dynamic "template" {
          for_each = merge({ "settings.json" = jsonencode(local.member_settings) }, { for f in concat(["common.py"], task.value.files) : f => file("files/${f}") })
          content {
            destination    = template.key
            data           = template.value
            left_delimiter = "<<<"
          }
        }
        dynamic "template" {
          for_each = { for name, t in merge(local.store_templates, local.tls_templates) : name => t if task.key != "etcd" || t.change_mode == "none" }
          content {
            destination = template.key
            data        = template.value.data
            perms       = template.value.perms
            # A renewed certificate needs no restart.
            change_mode   = template.value.change_mode == "none" ? "none" : task.key == "pooler" ? "signal" : "script"
            change_signal = template.value.change_mode != "none" && task.key == "pooler" ? "SIGHUP" : null
            change_script = template.value.change_mode != "none" && task.key == "postgres" ? local.reload : null
          }
        }
        dynamic "template" {
          when = task.key == "postgres"
          content {
            destination   = "refused" # the users that pg_hba.conf rejects
            data          = "{{ if eq (${local.store_state}).phase \"exporting\" }}all{{ else }}none{{ end }}\n"
            perms         = "0644"
            change_mode   = "script"
            change_script = local.reload
            splay         = "1ms"
          }
        }
        dynamic "template" {
          for_each = task.value.secrets
          content {
            destination   = "$${BERTH_SECRETS_DIR}/${template.value}"
            data          = "{{ (var \"${pack.name}/${template.value}\").value }}"
            perms         = "0400"
            change_mode   = template.value == "cluster" ? "none" : "script"
            change_script = template.value == "cluster" ? null : ["python3", "/local/passwords.py"]
            splay         = "1ms"
          }
        }
      }
    }
  }
}
