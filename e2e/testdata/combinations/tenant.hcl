locals {
  serve = "[ -s /data/id ] || cat /proc/sys/kernel/random/uuid >/data/id; sync /data/id; echo serving; exec busybox httpd -f -p 8080 -h /data"
}

network "private" { subnets = ["10.20.0.0/24"] }

job "client" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      attach "private" {}
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }
}

volume "exec" {
  pool = "nas"
  size = "32MiB"
}

job "exec" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      attach "private" {}
      port "http" { to = 8080 }
    }
    service "exec" {
      port = "http"
      check "tcp" { interval = "2s" }
    }
    volume "exec" {}
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", local.serve]
      }
      volume_mount {
        volume      = "exec"
        destination = "/data"
      }
    }
  }
}

volume "container" {
  pool = "nas"
  size = "32MiB"
}

job "container" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      attach "private" {}
      port "http" { to = 8080 }
    }
    service "container" {
      port = "http"
      check "tcp" { interval = "2s" }
    }
    volume "container" {}
    task "t" {
      driver = "container"
      config {
        image   = "images.berth/shop/busybox:1"
        command = "sh"
        args    = ["-c", local.serve]
        init    = true
      }
      volume_mount {
        volume      = "container"
        destination = "/data"
      }
    }
  }
}

volume "vm" {
  pool = "nas"
  size = "32MiB"
}

job "vm" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      attach "private" {}
      port "http" { to = 80 }
    }
    service "vm" {
      port = "http"
      check "tcp" { interval = "2s" }
    }
    backup {}
    task "t" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image = "guest"
        disk "data" { volume = "vm" }
      }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}
