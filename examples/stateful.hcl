# Three stateful instances with the indexes 0, 1 and 2, each with a persistent directory.
#
#   berth job run examples/stateful.hcl
#
# Each counts its starts in alloc/data, which follows its index:
#
#   berth alloc logs ALLOC
#
# They start in order, and are updated and moved in reverse order. Each index has at most one
# instance. Try berth node drain NODE, or berth job scale ledger 2.
job "ledger" {
  group "member" {
    count = 3

    stateful {
      order       = "ordered" # each starts after the previous one; or "parallel"
      sticky_disk = true      # alloc/data follows the index, also to another node
    }

    # A disconnected agent stops the instance after a minute, and the servers then place a
    # replacement. Without stop_after, they wait for the node to return.
    on_disconnect {
      stop_after = "1m"
    }

    # A drain moves one instance at a time.
    disruption {
      max_unavailable = "1"
    }

    task "member" {
      driver       = "exec"
      kill_timeout = "5s"

      config {
        command = "/bin/sh"
        args = ["-c", <<-END
          cd "$BERTH_ALLOC_DIR/data"
          echo "member $BERTH_ALLOC_INDEX starts on $(hostname)" >> starts
          echo "start number $(wc -l < starts) of member $BERTH_ALLOC_INDEX"
          trap 'exit 0' TERM
          while :; do sleep 1; done
        END
        ]
      }

      resources {
        cpu    = "50m"
        memory = "32MiB"
      }
    }
  }
}
