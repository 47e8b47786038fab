locals {
  # Unless the application is public, a proxy in the same network namespace checks the password.
  proxy_port = 65535
  port       = var.public ? var.app_port : local.proxy_port
  address    = var.public ? "0.0.0.0" : "127.0.0.1"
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
      hold_timeout  = "3m"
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
      port "http" { to = local.port }
    }

    service {
      name = pack.name
      port = "http"
      check "tcp" {}
      check "ready" {
        type    = "script"
        task    = "app"
        command = ["sh", "/local/check.sh", var.health_path]
        timeout = "5s"
      }
    }

    task "app" {
      driver       = "container"
      user         = "999:999"
      kill_timeout = "30s"
      config {
        image      = pack.image
        entrypoint = concat(["tini", "--", "bash", "/local/start.sh", tostring(length(var.java_options))], var.java_options, var.args)
      }
      env = merge(var.env, { PORT = tostring(var.app_port), SERVER_PORT = tostring(var.app_port), SERVER_ADDRESS = local.address })
      # A resize in place would not change the heap, so a new size must replace the instance.
      meta = { memory = var.memory }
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
      dynamic "artifact" {
        when = var.url != ""
        content {
          source      = var.url
          checksum    = "sha256:${var.sha256}"
          destination = "app"
          mode        = "file"
        }
      }
      dynamic "template" {
        for_each = ["start.sh", "check.sh", "server.xml"]
        content {
          destination = template.value
          data        = file("files/${template.value}")
        }
      }
    }

    dynamic "task" {
      when   = !var.public
      labels = ["auth"]
      content {
        driver = "container"
        user   = "999:999"
        lifecycle {
          hook    = "prestart"
          sidecar = true
        }
        config {
          image      = pack.image
          entrypoint = ["tini", "--", "haproxy", "-db", "-f", "/secrets/haproxy.cfg"]
        }
        resources {
          cpu    = "50m"
          memory = "64MiB"
        }
        template {
          destination = "$${BERTH_SECRETS_DIR}/haproxy.cfg"
          perms       = "0400"
          data        = <<-END
            global
              maxconn 1000
              nbthread 1
            listen app
              mode http
              bind :${local.proxy_port}
              timeout connect 5s
              timeout client 1h
              timeout server 1h
              http-request auth realm ${pack.name} unless { http_auth_user -m str app } { http_auth_pass,base64 -m str {{ base64Encode (var "${pack.name}/password").value }} }
              http-request return status 200 if { path /.berth/login }
              http-request del-header Authorization
              server app 127.0.0.1:${var.app_port}
          END
        }
      }
    }
  }
}
