# The agent of a host: copy to /etc/berth.d/agent.hcl. `berth cluster join TOKEN` adds the keys and the servers' addresses.
# `berth config validate` checks it; docs/reference/config.md explains every setting.
# berth-agent.service runs it.

agent {
  pool = "default"
  meta = { rack = "r1" }

  # Directories that other hosts mount as well, for disks of virtual machines.
  # storage = { fast = "/mnt/fast" }

  reserved {
    disk  = "10GiB"
    ports = [22]
  }
}
