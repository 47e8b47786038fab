locals {
  suffix = var.runtime == "python" ? "py" : "js"
  source = var.source != "" ? var.source : file("files/example.${local.suffix}")
  # Node.js 18 recognizes an ES module only by its name.
  module = var.runtime == "node" && can(regex("(?m)^export\\s", local.source)) && !can(regex("\\bexports(\\.handler)?\\s*=", local.source))
}

load_balancer {
  name = pack.name
  listener "http" {
    port = var.port != 0 ? var.port : pack.ports.http
    dynamic "tls" {
      when = var.tls
      content {}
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
        entrypoint = ["tini", "--", "sh", "/local/start.sh", var.runtime == "python" ? "python3" : "node", "/local/server.${local.suffix}"]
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
        when = var.env_from != ""
        content {
          destination = "$${BERTH_SECRETS_DIR}/env"
          data        = "{{ range $key, $value := var \"${var.env_from}\" }}{{ $key }}={{ quote $value }}\n{{ end }}"
          env         = true
        }
      }
      dynamic "template" {
        for_each = ["start.sh", "server.${local.suffix}"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
      dynamic "template" {
        when = var.archive == ""
        content {
          destination = "function/handler.${local.module ? "mjs" : local.suffix}"
          data        = "{{ base64Decode \"${base64encode(local.source)}\" }}" # the source is not a template
        }
      }
      template {
        destination = "$${BERTH_SECRETS_DIR}/credentials"
        perms       = "0400"
        data        = var.public ? "public" : "app:{{ (var \"${pack.name}/password\").value }}"
      }
    }
  }
}
