# Runs a script as root on every host of the pool "default", and then reboots the host:
#   berth apply -var script='apt-get update && apt-get -y upgrade' -f maintenance.hcl
#   berth node maintain resume patch
# The agents need a repair.reboot_command.
variable "script" { type = string }

job "patch" {
  type = "batch"
  parameters {}

  group "host" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }

    task "script" {
      driver = "exec"
      user   = "root"
      config {
        # nsenter leaves the task's file system for the host's.
        command           = "nsenter"
        args              = ["--target", "1", "--mount", "--uts", "--ipc", "--", "/bin/sh", "-c", var.script]
        pid_mode          = "host"
        cap_add           = ["all"]
        seccomp           = "unconfined"
        no_new_privileges = false
      }
      resources { memory = "1GiB" }
    }
  }
}

maintenance "patch" {
  pool   = "default"
  job    = "default/patch"
  reboot = true
  paused = true # review the nodes first, with: berth node maintain status patch
}
