# A job on reserved nodes, divided between x86 and ARM by weight. With `berth agent -dev`:
#
#   berth reservation create examples NODE -job reserved     (NODE: see berth node status)
#   berth node taint NODE -add dedicated=examples            (optional, to show the toleration)
#   berth job run examples/reserved.hcl
#   berth job stop reserved; berth reservation delete examples; berth node taint NODE -remove dedicated
job "reserved" {
  reservation = "examples"

  # Three quarters on x86 and the rest on ARM. If only one is available, it gets all instances.
  arch_weight "amd64" { weight = 3 }
  arch_weight "arm64" { weight = 1 }

  # Tolerate nodes that are dedicated to examples.
  toleration {
    key   = "dedicated"
    value = "examples"
  }

  group "sleepers" {
    count = 4
    task "sleep" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      resources {
        cpu    = "50m"
        memory = "16MiB"
      }
    }
  }
}
