# Repairs hosts whose agents have a repair block. Apply it with: berth apply -f remediation.hcl
remediation "hosts" {
  max_nodes    = 2
  max_per_rack = 1

  rule {
    conditions = ["filesystem-read-only", "filesystem-hung", "kernel-oops", "kernel-lockup"]
    step "drain" {
      timeout = "5m"
      force   = true # tasks on a broken disk may never exit
      wait    = "0s"
    }
    step "reboot" {}
    step "power-cycle" {}
    step "quarantine" {}
  }

  rule {
    conditions = ["runtime-hung"]
    step "restart" { component = "containerd" }
    step "reboot" {}
    step "quarantine" {}
  }

  rule {
    conditions = ["machine-check", "gpu-failed", "bmc-alarm"]
    step "quarantine" {}
  }

  rule {
    conditions = ["node-silent"]
    step "power-cycle" {}
  }
}
