locals {
  backup_files = merge(
    { "settings.json" = jsonencode(merge(local.settings, { keep = var.backup_keep, source = local.foreign_source ? "/source" : "/backups" })) },
    { "tls.sh" = file("files/berth/tls.sh") },
    { for f in ["common.py", "admin.py"] : f => file("files/${f}") },
  )
}

# The archive receives the members' WAL, creates base backups, and serves both for a restore.
dynamic "job" {
  when = var.backups
  content {
    name = "${pack.name}-archive"
    update { min_healthy_time = "1s" }

    group "archive" {
      affinity { # apart from the members
        attribute = "node.id"
        operator  = "distinct_property"
        among     = pack.name
        weight    = 100
      }
      restart {
        attempts = 5
        interval = "1m"
        mode     = "delay"
      }
      network {
        mode = "host"
        port "archive" {
          static   = local.ports.archive
          protocol = "tcp"
        }
      }
      service {
        name = "${pack.name}-archive"
        port = "archive"
        check "tcp" { start_period = "1m" }
      }
      # A separate service, because a full archive must remain reachable for restores. Members retry a segment every minute.
      service {
        name = "${pack.name}-archive-writes"
        port = "archive"
        check "stores-wal" {
          type              = "script"
          command           = ["sh", "-c", "! find /run/postgresql -name failure -mmin -2 -exec cat {} + | grep ."]
          interval          = "15s"
          timeout           = "10s"
          failure_threshold = 1
        }
      }

      volume "backups" {
        source = "${pack.name}-backups"
        per_instance {
          size   = var.backup_size != "" ? var.backup_size : var.size
          pool   = var.pool
          owner  = "999:999"
          follow = true
          backup {
            target   = var.backup_target != "" ? var.backup_target : "project"
            schedule = "30 * * * *"
            keep     = 24
          }
        }
      }
      dynamic "volume" {
        when = local.foreign_source
        content {
          name   = "source"
          source = "${var.restore_from}-backups-0"
          access = "read-only"
        }
      }

      task "archive" {
        driver = "container"
        user   = "999:999"
        config {
          image      = pack.image
          entrypoint = ["tini", "-g", "--", "python3", "/local/archive.py"]
          tmpfs { path = "/run/postgresql" }
        }
        resources {
          cpu    = "50m"
          memory = "256MiB"
        }
        dynamic "volume_mount" {
          for_each = local.foreign_source ? ["backups", "source"] : ["backups"]
          content {
            volume      = volume_mount.value
            destination = "/${volume_mount.value}"
          }
        }
        dynamic "template" {
          for_each = merge(local.backup_files, { "archive.py" = file("files/archive.py") })
          content {
            destination    = template.key
            data           = template.value
            left_delimiter = "<<<"
          }
        }
        dynamic "template" {
          for_each = local.store_templates
          content {
            destination = template.key
            data        = template.value.data
            perms       = template.value.perms
            change_mode = template.value.change_mode
          }
        }
        template {
          destination = "$${BERTH_SECRETS_DIR}/cluster"
          data        = "{{ (var \"${pack.name}/cluster\").value }}"
          perms       = "0400"
          change_mode = "none"
        }
      }
    }
  }
}

dynamic "job" {
  when = var.backups
  content {
    name = "${pack.name}-backup"
    type = "batch"
    schedule {
      cron     = [var.backup_schedule]
      overlap  = "skip"
      catch_up = "one"
    }
    group "backup" {
      network { mode = "host" }
      task "backup" {
        driver = "container"
        user   = "999:999"
        config {
          image      = pack.image
          entrypoint = ["tini", "--", "python3", "/local/admin.py", "backup"]
          tmpfs { path = "/run/postgresql" }
        }
        resources {
          cpu    = "50m"
          memory = "96MiB"
        }
        dynamic "template" {
          for_each = local.backup_files
          content {
            destination    = template.key
            data           = template.value
            left_delimiter = "<<<"
          }
        }
        template {
          destination = "$${BERTH_SECRETS_DIR}/cluster"
          data        = "{{ (var \"${pack.name}/cluster\").value }}"
          perms       = "0400"
          change_mode = "none"
        }
      }
    }
  }
}
