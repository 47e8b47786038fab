agent {
  conditions {
    root    = "/run/root"
    uplinks = ["data0"]
  }
  repair {
    reboot_command = ["/bin/sh", "-c", "echo >/run/power"]
    component "containerd" { command = ["/bin/sh", "-c", "kill -KILL $(cat /run/containerd.pid)"] }
    component "network" { command = ["/bin/sh", "-c", "ip link set data0 up"] }
    component "leaky" { command = ["/bin/rm", "/run/data/leaky.log"] }
  }
}
