locals {
  suffix = var.runtime == "python" ? "py" : "js"
  source = var.source != "" ? var.source : file("files/example.${local.suffix}")
  # Node.js 18 recognizes an ES module only by its name.
  module = var.runtime == "node" && can(regex("(?m)^export\\s", local.source)) && !can(regex("\\bexports(\\.handler)?\\s*=", local.source))

  entrypoint = ["tini", "--", "sh", "/local/start.sh", var.runtime == "python" ? "python3" : "node", "/local/server.${local.suffix}"]
  env_file   = "$${BERTH_SECRETS_DIR}/env"
  # The source is encoded, because it is not a template.
  templates = merge(
    { for name in ["start.sh", "server.${local.suffix}"] : name => file("files/${name}") },
    var.archive != "" ? {} : { "function/handler.${local.module ? "mjs" : local.suffix}" = "{{ base64Decode \"${base64encode(local.source)}\" }}" },
    var.env_from == "" ? {} : { (local.env_file) = "{{ range $key, $value := var \"${var.env_from}\" }}{{ $key }}={{ quote $value }}\n{{ end }}" },
  )
}

load_balancer {
  name = pack.name
  listener "http" {
    port = var.port != 0 ? var.port : pack.ports.http
    dynamic "tls" {
      when = var.tls || var.tls_certificate != ""
      content { secrets = compact([var.tls_certificate]) }
    }
    route {
      host          = var.host
      service       = pack.name
      hold_timeout  = "1m"
      drain_timeout = "1m" # as long as a response may take
    }
  }
}

job {
  name = pack.name

  # The old version serves until an instance of the new one is healthy.
  update {
    canary            = var.size == "" ? "1" : null
    promote           = var.size == "" ? "healthy" : null
    min_healthy_time  = "2s"
    healthy_deadline  = "10m"
    progress_deadline = "15m"
  }

  group "app" {
    scaling {
      min        = var.min
      max        = var.max
      idle_after = var.min == 0 ? var.idle_after : null
      stop_after = var.min == 0 ? var.stop_after : null
      target "requests" { per_instance = var.requests }
    }
    spread { attribute = "node.id" }
    disruption { max_unavailable = "1" }

    dynamic "volume" {
      when   = var.size != ""
      labels = ["data"]
      content {
        source = "${pack.name}-data"
        per_instance {
          size   = var.size
          pool   = var.pool
          owner  = "999:999"
          follow = true
        }
      }
    }

    network {
      port "http" { to = 8080 }
    }

    service {
      name = pack.name
      port = "http"
      # The server listens only after it has loaded the function.
      check "tcp" {
        on           = "both"
        start_period = "10m"
      }
    }

    task "function" {
      driver = "container"
      user   = "999:999"
      config {
        image      = pack.image
        entrypoint = local.entrypoint
      }
      env = var.env
      resources {
        cpu    = var.cpu
        memory = var.memory
      }
      dynamic "volume_mount" {
        when = var.size != ""
        content {
          volume      = "data"
          destination = "/data"
        }
      }
      dynamic "template" {
        for_each = local.templates
        content {
          destination = template.key
          data        = template.value
          env         = template.key == local.env_file
        }
      }
      template {
        destination = "$${BERTH_SECRETS_DIR}/credentials"
        perms       = "0400"
        change_mode = "none" # the server reads it for each request
        data        = var.public ? "public" : "app:{{ (var \"${pack.name}/password\").value }}"
      }
    }
  }
}
