variable "kernel" {}
variable "initrd" {}

network "first" { subnets = ["10.20.0.0/24"] }
network "second" { subnets = ["10.30.0.0/24"] }

security_group "echo" {
  ingress { ports = ["7/tcp"] }
}

job "vm" {
  group "vm" {
    network {
      attach "first" {
        address         = "10.20.0.15"
        security_groups = ["echo"]
      }
      # later: attach "second" { address = "10.30.0.15" }
      port "http" { to = 8080 }
    }
    service "vm" {
      port = "http"
      check "http" {
        path     = "/"
        interval = "2s"
        timeout  = "2s"
      }
    }
    task "vm" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        kernel  = var.kernel
        initrd  = var.initrd
        cmdline = <<-EOT
          console=ttyS0 quiet no_timer_check -- net "nc -ll -p 7 -e cat &" "ip link show eth0" "nslookup -type=a vm-0.vm.default.berth 10.20.0.2" "until ip link set eth1 up 2>/dev/null; do sleep 1; done" "udhcpc -q -i eth1 -s /bin/dhcp" "ip -4 -o addr show eth1"
        EOT
      }
      resources { memory = "192MiB" }
    }
  }
}

# Prints the numbers that come back over one connection.
job "client" {
  group "client" {
    network {
      attach "first" {}
    }
    task "client" {
      driver = "exec"
      config {
        command = "/bin/bash"
        args    = ["-c", "until exec 3<>/dev/tcp/vm-0.vm.default.berth/7; do sleep 1; done 2>/dev/null; for ((i = 1; i < 9999; i++)); do echo $i >&3; read -r n <&3; echo $n; sleep 0.3; done"]
      }
    }
  }
}
