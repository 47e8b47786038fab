# Drains each host of the pool "default" in turn, and returns it to service only after it has passed a cluster check.
# A drained host has no GPU in use, so the check covers them all.
#   berth apply -f cluster-check.hcl
#   berth node maintain resume burn-in
maintenance "burn-in" {
  pool   = "default"
  check  = true
  paused = true # review the nodes first, with: berth node maintain status burn-in
}

# A host that was rebooted for a kernel fault must pass the check too.
remediation "kernel" {
  check = true
  rule {
    conditions = ["kernel-oops", "kernel-lockup"]
    step "reboot" {}
    step "quarantine" {}
  }
}
