# shellcheck shell=dash
expect '0000:00:01.0 .*pci0000:00 .*virtio-pci' berth node inventory -all
start_agent -drivers exec
run <<'END'
job "arm" {
  arch = ["arm64"]
  group "g" {
    task "arm" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $(uname -m) cpus=$(nproc) $(grep Seccomp: /proc/self/status); exec sleep 9999"]
      }
      resources { cores = 1 }
    }
  }
}
END
expect '^aarch64 cpus=1 Seccomp: 2$' logs arm
