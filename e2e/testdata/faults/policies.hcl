remediation "faults" {
  after              = "5s"
  stable_for         = "10s"
  max_nodes          = 4
  max_faulty_percent = 60
  max_repairs        = 10
  allow_wipe         = true

  rule {
    conditions = ["node-silent"]
    step "power-cycle" {}
  }
  rule {
    conditions = ["filesystem-read-only", "filesystem-hung", "oom-storm", "kernel-oops", "kernel-lockup"]
    step "drain" {
      timeout = "15s"
      force   = true
      wait    = "0s"
    }
    step "reboot" {}
    step "power-cycle" {}
  }
  rule {
    conditions = ["runtime-hung"]
    step "restart" {
      component = "containerd"
      wait      = "3m"
    }
  }
  rule {
    conditions = ["uplink-down"]
    step "restart" {
      component = "network"
      wait      = "3m"
    }
  }
  rule {
    conditions = ["disk-pressure", "pids-exhausted", "descriptors-exhausted"]
    step "restart" {
      component = "leaky"
      wait      = "3m"
    }
  }
  rule {
    conditions = ["clock-skew"]
    step "restart" {
      component = "clock"
      wait      = "3m"
    }
  }
  rule {
    conditions = ["system-files"]
    step "power-cycle" { wait = "30s" }
    step "reinstall" {}
  }
  rule {
    conditions = ["machine-check", "bmc-alarm"]
    step "quarantine" {}
  }
}

# Its budgets would let every node be drained, so only the pause protects them.
remediation "alarm" {
  after       = "30s"
  stable_for  = "10s"
  max_nodes   = 100
  max_repairs = 100

  rule {
    conditions = ["false-alarm"]
    step "drain" {}
  }
}
