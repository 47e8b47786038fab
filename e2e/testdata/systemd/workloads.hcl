# One workload of each kind, on the first guest.
locals {
  image = "oci-archive:/opt/busybox.tar"
  # The task needs its resolver and its network a few seconds after SIGTERM.
  serve = <<-END
    trap 'sleep 2; nslookup -type=a bridged.default.berth.; wget -q --spider "http://192.0.2.254/?stopped=$BERTH_JOB_NAME&dns=$?"; exit' TERM
    echo hello from $BERTH_JOB_NAME >/local/index.html
    httpd -f -p 8080 -h /local &
    wait
  END
  # The task needs its volume for a second after SIGTERM.
  record = "trap 'sleep 1; echo stopped >>/data/record; exit 0' TERM; echo started >>/data/record; sleep infinity & wait"
}

external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24"]
  ranges  = ["203.0.113.10-203.0.113.99"]
}

network "private" {
  subnets = ["10.0.0.0/24"]
  gateway = "public"
}

security_group "web" {
  ingress { ports = ["8080/tcp"] }
}

floating_ip "tenant" {
  external_network = "public"
  address          = "203.0.113.77"
  target           = "tenant.g[0]"
}

job "tenant" {
  group "g" {
    network {
      attach "private" {
        address         = "10.0.0.7"
        security_groups = ["web"]
      }
    }
    task "tenant" {
      driver = "container"
      config {
        image   = local.image
        command = "sh"
        args    = ["-c", local.serve]
        init    = true
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}

address_pool "default" { ranges = ["192.0.2.100-192.0.2.100"] }

load_balancer "bridged" {
  replicas = 1
  listener "http" {
    port = 80
    route { service = "bridged" }
  }
}

job "bridged" {
  group "g" {
    network {
      mode = "bridge"
      port "http" {
        static = 8080
        to     = 8080
      }
    }
    service "bridged" { port = "http" }
    task "bridged" {
      driver = "container"
      config {
        image   = local.image
        command = "sh"
        args    = ["-c", local.serve]
        init    = true
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}

volume "record" {
  size      = "512MiB"
  encrypted = true
}

job "recorder" {
  group "g" {
    volume "record" {}
    task "recorder" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", local.record]
      }
      volume_mount {
        volume      = "record"
        destination = "/data"
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}

job "batch" {
  type = "batch"
  group "g" {
    task "batch" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'exit 0' TERM; sleep infinity & wait"]
      }
      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
