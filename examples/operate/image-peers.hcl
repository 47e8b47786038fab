# An agent's configuration that shares images with other agents. Copy it to /etc/berth on each node, or
# try it on one host:
#
#   berth agent -dev -fake-hardware h100 -fake-nodes 4 -config examples/operate/image-peers.hcl
#   berth image prefetch nginx:1.27
agent {
  image_peers {
    enabled      = true
    upload_limit = "200MiB" # per second
  }
}
