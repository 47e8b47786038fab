agent {
  conditions {
    check "system-files" { command = ["/bin/sh", "-c", "echo /usr/library is damaged; grep -q intact /usr/library"] }
  }
  repair {
    reboot_command = ["/bin/reboot", "-f"]
    component "clock" { command = ["/bin/hwclock", "-u", "-s"] }
    component "leaky" { command = ["/bin/sh", "-c", "kill $(cat /run/leaky.pids)"] }
  }
}
