locals {
  download_port = 12393

  cloud_config = {
    namespace       = pack.namespace
    name            = pack.name
    security_groups = ["${pack.name}-node-ports"] # in addition to those of this job
    storage_pool    = var.pool
    pools           = var.node_pools
    script_file     = "/local/pool-worker.sh"
    listen          = ":${local.download_port}"
    socket          = "/secrets/actions.sock"
  }

  # A change of this script replaces the workers of all pools.
  pool_script = <<-END
    ${local.worker_settings}
    SERVER='https://${pack.name}.${local.domain}:${local.port}'
    DRIVER_URL='http://${pack.name}-cloud.${local.domain}:${local.download_port}/berth-kubernetes'
    ${file("files/pool.sh")}
    ${file("files/worker.sh")}
  END
}

dynamic "security_group" {
  when = local.cloud
  content {
    name = "${pack.name}-node-ports"
    ingress { ports = ["30000-32767/tcp", "30000-32767/udp", "10256/tcp"] } # the last is kube-proxy's health check
  }
}

dynamic "job" {
  when = local.cloud
  content {
    name = "${pack.name}-cloud"
    arch = [var.arch]

    update { min_healthy_time = "5s" }

    group "cloud" {
      disk = "512MiB"

      restart {
        attempts  = 10
        interval  = "1m"
        max_delay = "10s"
        mode      = "delay"
      }
      network {
        mode = "host"
        port "download" { static = local.download_port }
      }
      service {
        name = "${pack.name}-cloud"
        port = "download"
        check "tcp" { interval = "5s" }
      }

      task "controller" {
        driver = "container"
        user   = "999:999"

        config {
          image      = pack.image
          entrypoint = ["tini", "--", "/bin/sh", "/local/cloud.sh", "run"]
        }
        env = {
          CLUSTER = pack.name
          SERVER  = "${pack.name}.${local.domain}:${local.port}"
        }
        resources {
          cpu        = "50m"
          memory     = "256MiB"
          memory_max = "512MiB"
        }

        dynamic "template" {
          for_each = {
            "pki.sh"         = file("files/pki.sh")
            "cloud.sh"       = file("files/cloud.sh")
            "config.json"    = jsonencode(local.cloud_config)
            "pool-worker.sh" = local.pool_script
          }
          content {
            destination = template.key
            data        = template.value
          }
        }
        dynamic "template" {
          for_each = {
            ca-key             = "{{ (var \"${pack.name}/ca-key\").value }}"
            "credentials.json" = "{{ toJSON (var \"${var.credentials}\") }}"
          }
          content {
            destination     = "$${BERTH_SECRETS_DIR}/${template.key}"
            data            = template.value
            perms           = "0400"
            fail_on_missing = true
          }
        }
      }
    }
  }
}
