volume {
  name  = "${pack.name}-backups"
  size  = var.backup_size
  pool  = var.pool
  owner = "999:999"

  backup {
    target   = var.backup_target != "" ? var.backup_target : "project"
    schedule = "30 * * * *"
    keep     = 24
  }
}

locals {
  # The batch jobs, and the installation whose backups each uses.
  backup_jobs = merge(
    { backup = pack.name, restore = pack.name },
    { for from in compact([var.restore_from]) : "import" => from },
  )
}

dynamic "job" {
  for_each = local.backup_jobs
  content {
    name = "${pack.name}-${job.key}"
    type = "batch"
    meta = { backup = job.key == "import" && local.restored_copy == "" ? var.restore_backup : "latest" }

    dynamic "schedule" {
      when = job.key == "backup"
      content {
        cron     = [var.backup_schedule != "" ? var.backup_schedule : "@daily"]
        paused   = var.backup_schedule == ""
        overlap  = "skip"
        catch_up = "one"
      }
    }
    dynamic "parameters" {
      when = job.key == "restore"
      content { optional = ["backup"] }
    }

    group "client" {
      affinity { # apart from the members, because the first run places the volume
        attribute = "node.id"
        operator  = "distinct_property"
        among     = pack.name
        weight    = 100
      }
      restart { attempts = job.key == "import" ? 3 : 0 }
      reschedule { attempts = 0 }

      volume "backups" {
        source = "${job.value}-backups"
        access = job.key == "backup" ? "single-writer" : "read-only"
      }

      task "client" {
        driver = "container"
        user   = "999:999"

        config {
          image      = pack.image
          entrypoint = ["tini", "-g", "--", "/bin/sh", "/local/backup.sh", job.key]
        }
        env = { KEEP = "${var.backup_keep}" }
        resources {
          cpu    = "50m"
          memory = "256MiB"
        }
        volume_mount {
          volume      = "backups"
          destination = "/backups"
          read_only   = job.key != "backup"
        }

        template {
          destination = "backup.sh"
          data        = file("files/backup.sh")
        }
        dynamic "template" {
          for_each = local.store_templates
          content {
            destination = template.key
            data        = template.value.data
            change_mode = template.value.change_mode
          }
        }
        template {
          destination = "$${BERTH_SECRETS_DIR}/client.cnf"
          perms       = "0400"
          change_mode = "none"
          data        = <<-T
            [client]
            host = ${pack.name}-rw.${pack.namespace}.berth
            port = ${local.port}
            user = root
            password = {{ quote (trim (var "${pack.name}/root-password").value) }}
            max-allowed-packet = 1G
            default-character-set = utf8mb4
          T
        }
      }
    }
  }
}
