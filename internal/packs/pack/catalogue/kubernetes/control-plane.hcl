locals {
  components = {
    apiserver = {
      cpu      = var.cpu
      memory   = var.memory
      programs = ["kube-apiserver", "kubectl"]
      secrets  = ["ca-key", "etcd-key", "token-key", "encryption-key", "join-token"]
      files    = ["action.sh", "addons.yaml", "worker.sh"]
    }
    controller-manager = { cpu = "100m", memory = local.bursts ? "256MiB" : "512MiB", programs = ["kube-controller-manager"], secrets = ["ca-key"], files = [] }
    scheduler          = { cpu = "50m", memory = local.bursts ? "128MiB" : "512MiB", programs = ["kube-scheduler"], secrets = ["ca-key"], files = [] }
  }
}

dynamic "load_balancer" {
  when = var.address_pool != "" || var.public
  content {
    name         = pack.name
    address_pool = var.address_pool != "" ? var.address_pool : null
    address      = can(regex("^[0-9.]+$", var.endpoint)) ? var.endpoint : null
    listener "api" {
      protocol     = "tcp"
      port         = local.endpoint_port
      idle_timeout = "4h" # for kubectl exec and watches
      route { service = pack.name }
    }
  }
}

job {
  name = pack.name
  arch = [var.arch]

  update {
    max_parallel      = 1
    min_healthy_time  = "5s"
    healthy_deadline  = "10m"
    progress_deadline = "15m"
  }

  group "control" {
    count = var.replicas
    disk  = "1GiB"

    dynamic "constraint" {
      when = local.one_node
      content {
        attribute = "node.id"
        operator  = "same_property"
        among     = pack.name
      }
    }
    disruption { max_unavailable = "1" }
    restart {
      attempts  = 10
      interval  = "1m"
      max_delay = "10s"
      mode      = "delay"
    }

    network {
      mode = "host"
      port "api" { static = local.port }
    }

    service {
      name = pack.name
      port = "api"
      check "http" {
        path            = "/readyz"
        tls             = true
        tls_skip_verify = true
        interval        = "2s"
      }
      check "addons" {
        type     = "script"
        task     = "apiserver"
        command  = ["test", "-e", "/tmp/addons-applied"]
        interval = "15s"
      }
    }

    dynamic "task" {
      for_each = local.components
      content {
        name         = task.key
        driver       = "container"
        user         = "999:999"
        kill_timeout = "30s"

        config {
          image      = pack.image
          entrypoint = ["tini", "--", "/bin/sh", "/local/control.sh", task.key]
        }
        env = {
          CLUSTER        = pack.name
          SERVICE        = "${pack.name}.${local.domain}"
          ENDPOINT       = var.endpoint
          ENDPOINT_PORT  = "${local.endpoint_port}"
          VERSION        = var.kubernetes_version
          ETCD           = join(",", [for member in local.etcd_members : "https://${member}:${pack.ports.etcd}"])
          POD_CIDR       = var.pod_cidr
          SERVICE_CIDR   = var.service_cidr
          SERVICE_PREFIX = local.service_prefix
          DNS_IMAGE      = var.dns_image
        }
        resources {
          cpu        = task.value.cpu
          memory     = task.value.memory
          memory_max = task.key == "apiserver" ? null : local.bursts ? "2GiB" : "1GiB"
        }

        dynamic "artifact" {
          for_each = task.value.programs
          content {
            source      = "${local.release}/${artifact.value}"
            destination = artifact.value
            mode        = "file"
            checksum    = try("sha256:${var.checksums[artifact.value]}", null)
          }
        }
        dynamic "template" {
          for_each = concat(["pki.sh", "control.sh"], task.value.files)
          content {
            destination = template.value
            data        = file("files/${template.value}")
          }
        }
        dynamic "template" {
          when = task.key == "apiserver"
          content {
            destination = "worker-settings"
            data        = local.worker_settings
          }
        }
        dynamic "template" {
          for_each = { for path, t in local.tls_templates : path => t if task.key == "apiserver" && path != "tls.sh" }
          content {
            destination = template.key
            data        = template.value.data
            perms       = template.value.perms
            change_mode = "none" # the API server watches the file
          }
        }
        dynamic "template" {
          for_each = task.value.secrets
          content {
            destination = "$${BERTH_SECRETS_DIR}/${template.value}"
            data        = "{{ (var \"${pack.name}/${template.value}\").value }}"
            perms       = "0400"
          }
        }
      }
    }
  }
}
