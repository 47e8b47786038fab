# Two services that use the same CPU and memory by turns. "storefront" is in service from 07:00 to 21:00 UTC,
# and "indexer" for the rest of the day. The other one waits on standby.
#
#   berth apply -f examples/time-share/office.hcl
#   berth timeshare switch office

job "storefront" {
  group "web" {
    task "server" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}

job "indexer" {
  group "worker" {
    task "worker" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}

time_share "office" {
  side "day" {
    jobs = ["storefront"]
    schedule {
      cron     = "0 7 * * *"
      duration = "14h"
    }
  }
  side "night" {
    jobs = ["indexer"]
  }
}
