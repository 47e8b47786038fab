# A web site with its content on a volume, behind a load balancer. Release df3de830 must accept this file.
variable "image" {}
variable "network" {}
variable "pool" {}
variable "version" { default = "1" }

volume "site" {
  pool = var.pool
  size = "32MiB"
  backup { keep = 5 }
}

job "site" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      attach { network = var.network }
      port "http" { to = 8080 }
    }
    service "site" {
      port = "http"
      check "tcp" { interval = "2s" }
    }
    volume "site" {}
    task "t" {
      driver = "container"
      env    = { VERSION = var.version }
      config {
        image   = var.image
        command = "sh"
        args    = ["-c", "[ -s /data/id ] || cp /local/id /data; sync /data/id; echo serving; exec httpd -f -p 8080 -h /data"]
        init    = true
      }
      template {
        destination = "id"
        data        = "{{ (var \"site\").id }}"
        change_mode = "none"
      }
      volume_mount {
        volume      = "site"
        destination = "/data"
      }
    }
  }
}

load_balancer "site" {
  network = var.network
  address = "203.0.113.80"
  listener "http" {
    port = 80
    route { service = "site" }
  }
}
