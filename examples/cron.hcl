# A scheduled job. Each run is a child job named after this job and the time in UTC, such as
# report.20261102-030000.
#
#   berth job run examples/cron.hcl
#   berth job status report             # show the next run and past runs
#   berth job periodic force report     # run it now
#   berth job stop report               # stop scheduling; -children also stops active runs
job "report" {
  type = "batch"

  schedule {
    # The fields are minute, hour, day, month and weekday, optionally preceded by seconds.
    # "@every 90s" counts from the Unix epoch, so every server computes the same times.
    cron      = ["0 3 * * 1-5", "*/30 * * * * *"]
    time_zone = "Europe/Berlin"

    overlap  = "skip" # if the previous run is still active: allow | skip | replace
    catch_up = "one"  # runs missed while no server was up: none | one | all
    keep     = 5      # finished runs to keep, separately for successes and failures
  }

  group "report" {
    task "write" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo the report of $(date); sleep 2"]
      }
      resources {
        cpu    = 0.1
        memory = "32MiB"
      }
    }
  }
}
