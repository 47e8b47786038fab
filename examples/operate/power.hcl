# Powers off the hosts that the pool "default" does not need. Each host needs an enrolled machine that names it:
#   berth machine enroll m1 -adopt -host-node h1 -bmc redfish://10.0.9.1 -username admin -password-file password
node_pool "default" {
  power {
    min_hosts = 2
    idle_time = "30m"
  }
}
