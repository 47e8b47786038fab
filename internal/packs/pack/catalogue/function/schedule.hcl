# A scheduled run calls the handler in its own container, so it needs no instance and no load balancer.
dynamic "job" {
  when = var.schedule != ""
  content {
    name         = "${pack.name}-schedule"
    type         = "batch"
    max_run_time = var.timeout
    schedule {
      cron      = [var.schedule]
      time_zone = var.time_zone
      overlap   = "skip"
      catch_up  = "one"
    }

    group "run" {
      # The handler may not be safe to repeat.
      restart {
        attempts = 0
        mode     = "fail"
      }
      reschedule {
        attempts  = 0
        unlimited = false
      }

      task "function" {
        driver = "container"
        user   = "999:999"
        config {
          image      = pack.image
          entrypoint = concat(local.entrypoint, ["once"])
        }
        env = var.env
        resources {
          cpu    = var.cpu
          memory = var.memory
        }
        dynamic "template" {
          for_each = local.templates
          content {
            destination = template.key
            data        = template.value
            env         = template.key == local.env_file
          }
        }
      }
    }
  }
}
