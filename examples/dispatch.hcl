# A parameterized job. Each berth job dispatch starts a child job.
#
#   berth job run examples/dispatch.hcl
#   echo hello | berth job dispatch -meta input=greeting -payload - convert
#   berth job dispatch -meta input=a -once order-17 convert   # repeating this has no effect
#   berth job status convert
job "convert" {
  type = "batch"

  parameters {
    payload  = "optional" # | required | forbidden; at most 16 KiB
    required = ["input"]  # required meta keys
    optional = ["speed"]  # optional meta keys
    keep     = 20         # finished runs to keep, separately for successes and failures
  }

  # Defaults for the dispatched meta, which tasks see as BERTH_META_INPUT and BERTH_META_SPEED.
  meta {
    speed = "low"
  }

  group "convert" {
    task "convert" {
      driver       = "exec"
      payload_file = "local/payload" # the payload is written to this file
      config {
        command = "/bin/sh"
        args    = ["-c", "echo converting $BERTH_META_INPUT at $BERTH_META_SPEED speed; cat local/payload 2>/dev/null || true"]
      }
      resources {
        cpu    = 0.1
        memory = "32MiB"
      }
    }
  }
}
