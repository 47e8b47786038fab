# A sensor receives copies of all packets on the network of examples/networks/forwards.hcl. A tenant can apply
# this. The nodes need python3; an intrusion detection system in a VM works the same way.
#
#   berth apply -f examples/networks/mirror.hcl
#   berth logs -f ids
traffic_mirror "ids" {
  network = "private"
  target  = "ids.sensor[0]"
  key     = 10
}

job "ids" {
  group "sensor" {
    network {
      attach "private" {}
    }

    task "print" {
      driver = "exec"
      config {
        command = "python3"
        args = ["-uc", <<-END
          import socket
          s = socket.socket(type=socket.SOCK_DGRAM)
          s.bind(("", 4789))
          while packet := s.recv(65535):
              print("key", int.from_bytes(packet[4:7], "big"), "length", len(packet) - 8, packet[8:400])
          END
        ]
      }
      resources {
        cpu    = "50m"
        memory = "64MiB"
      }
    }
  }
}
