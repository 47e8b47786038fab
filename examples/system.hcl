# A system job runs one instance on every node, including nodes that join later.
#
#   berth job run examples/system.hcl
#
job "watch-load" {
  type = "system"

  group "watch" {
    task "loop" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do echo \"$BERTH_NODE_NAME: $(cut -d' ' -f1 /proc/loadavg)\"; sleep 5; done"]
      }

      resources {
        cpu    = "50m"
        memory = "16MiB"
      }
    }
  }
}
