# Optional settings of a server: copy to /etc/berth.d/server.hcl, and change the address.
# Then run `berth cluster init` on the first server, or `berth cluster join TOKEN` on another. They add
# the keys and the other servers' addresses, without which this server does not start.
# `berth config validate` checks the file; docs/reference/config.md explains every setting.

# The address on the management network. Without it, the server listens on all addresses.
bind = "10.0.0.11"

auth {
  mode = "enforce"
}

server {
  # Further names under which clients reach this server.
  # certificate_hosts = ["berth.example.org"]
}
