# A service uses a node during office hours, and a batch job uses it at night and on weekends.
#
#   berth apply -var node=NODE -f day-and-night.hcl     (NODE: see berth node status)
#   berth reservation list
variable "node" {}

reservation "office" {
  nodes = [var.node]
  jobs  = ["default/desktops"]
  schedule {
    begin     = "0 8 * * mon-fri"
    end       = "0 20 * * mon-fri"
    time_zone = "Europe/Berlin"
  }
}

# The same expressions, swapped, cover all other times.
reservation "off-hours" {
  nodes = [var.node]
  jobs  = ["default/render"]
  schedule {
    begin     = "0 20 * * mon-fri"
    end       = "0 8 * * mon-fri"
    time_zone = "Europe/Berlin"
  }
}

job "desktops" {
  reservation = "office"
  group "desktops" {
    task "serve" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }
}

job "render" {
  type        = "batch"
  reservation = "off-hours"
  group "render" {
    task "render" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
    }
  }
}
