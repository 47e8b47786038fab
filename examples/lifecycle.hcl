# Lifecycle hooks: tasks that run before, alongside and after the main task. Each appends to a
# shared file, which the last task prints.
#
#   berth job run examples/lifecycle.hcl
#   berth alloc logs ALLOC clean
#
job "lifecycle" {
  type = "batch"

  group "life" {
    # Prestart: the main task starts after this one succeeds.
    task "prepare" {
      driver = "exec"
      lifecycle { hook = "prestart" }

      config {
        command = "/bin/sh"
        args    = ["-c", "echo 'prepare: writing the input' >> $BERTH_ALLOC_DIR/events; echo 3 > $BERTH_ALLOC_DIR/input"]
      }
    }

    # Sidecar: starts before the main task and is stopped after it exits.
    task "proxy" {
      driver = "exec"
      lifecycle {
        hook    = "prestart"
        sidecar = true
      }

      config {
        command = "/bin/sh"
        args = ["-c", <<-SCRIPT
          trap 'echo "proxy: stopping" >> $BERTH_ALLOC_DIR/events; exit 0' TERM
          echo "proxy: started" >> $BERTH_ALLOC_DIR/events
          while :; do sleep 0.1; done
        SCRIPT
        ]
      }
    }

    # The main task. The allocation finishes when it exits.
    task "work" {
      driver = "exec"
      leader = true # redundant here, because it is the only main task

      config {
        command = "/bin/sh"
        args = ["-c", <<-SCRIPT
          echo "work: started" >> $BERTH_ALLOC_DIR/events
          sleep $(cat $BERTH_ALLOC_DIR/input)
          echo "work: finished" >> $BERTH_ALLOC_DIR/events
        SCRIPT
        ]
      }
    }

    # Poststart: runs once the main task has started.
    task "announce" {
      driver = "exec"
      lifecycle { hook = "poststart" }

      config {
        command = "/bin/sh"
        args    = ["-c", "sleep 1; echo 'announce: the main task has started' >> $BERTH_ALLOC_DIR/events"]
      }
    }

    # Poststop: runs last, even if the allocation was stopped or failed.
    task "clean" {
      driver = "exec"
      lifecycle { hook = "poststop" }

      config {
        command = "/bin/sh"
        args    = ["-c", "cat $BERTH_ALLOC_DIR/events; rm $BERTH_ALLOC_DIR/input"]
      }
    }
  }
}
