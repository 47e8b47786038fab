dynamic "job" {
  when = var.workers > 0
  content {
    name = "${pack.name}-workers"
    arch = [var.arch]

    update {
      max_parallel      = 1
      healthy_deadline  = "30m"
      progress_deadline = "45m"
    }

    group "worker" {
      count     = var.workers
      ephemeral = true # cloud-init installs each version on a new disk

      stateful { order = "parallel" } # two VMs must never have the same node name
      disruption { max_unavailable = "1" }

      dynamic "constraint" {
        when = local.one_node
        content {
          attribute = "node.id"
          operator  = "same_property"
          among     = pack.name
        }
      }
      network { mode = var.worker_bridge == "" ? "bridge" : "host" }

      task "vm" {
        driver = "qemu"

        config {
          image = var.worker_image != "" ? var.worker_image : "https://cloud.debian.org/images/cloud/bookworm/latest/debian-12-genericcloud-${var.arch}.qcow2"
          accel = var.worker_accel
          ready = "phone-home"
          disk "root" { size = var.worker_disk }
          nic "eth0" {
            mode   = "bridge"
            bridge = var.worker_bridge != "" ? var.worker_bridge : null
          }
          cloud_init {
            hostname       = "${pack.name}-worker-$${BERTH_ALLOC_INDEX}"
            user_data_file = "user-data"
            timeout        = "30m"
          }
        }
        resources {
          cpu    = var.worker_cpu
          memory = var.worker_memory
        }

        template {
          destination = "user-data"
          data        = "${local.worker_settings}TOKEN='worker.{{ (var \"${pack.name}/join-token\").value }}'\nCA=''\n${file("files/worker.sh")}"
          perms       = "0400"
          change_mode = "none"
        }
      }
    }
  }
}
