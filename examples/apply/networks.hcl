# Two tiers on a private network. Needs tenant networks: berth network enable.
#
#   berth apply -f examples/apply/networks.hcl

network "shop" {
  subnets = ["10.20.0.0/24", "fd20::/64"]
}

security_group "web" {
  ingress { ports = ["8080/tcp"] }
  egress {
    ports = ["5432/tcp"]
    to    = ["group:db"]
  }
}

security_group "db" {
  ingress {
    ports = ["5432/tcp"]
    from  = ["group:web"]
  }
}

job "tiers" {
  group "web" {
    count = 2
    network {
      attach "shop" { security_groups = ["web"] }
      port "http" { to = 8080 }
    }
    service "web" { port = "http" }
    task "app" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }

  group "db" {
    network {
      attach "shop" {
        address         = "10.20.0.15"
        security_groups = ["db"]
      }
    }
    task "db" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }
}
