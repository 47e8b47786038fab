# A gang on two nodes keeps its checkpoints in a shared volume. Rank 1 crashes after step 3, and both
# members resume from there. The pool "nas" is described in docs/operate/storage-pools.md.
#
#   berth apply -f examples/training/checkpoints.hcl -var pool=nas
#   berth job logs resume
#
variable "pool" {}

volume "checkpoints" {
  pool   = var.pool
  size   = "1GiB"
  shared = true
}

job "resume" {
  type = "batch"

  group "worker" {
    count = 2
    gang  = true

    constraint { operator = "distinct_hosts" }
    reschedule { delay = "1s" }

    volume "checkpoints" { access = "shared" }

    task "train" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args = ["-ec", <<-END
          cd /checkpoints
          complete() { [ -e "step$1.rank0" ] && [ -e "step$1.rank1" ]; }
          step=0
          while complete $((step + 1)); do step=$((step + 1)); done
          echo "attempt $BERTH_ATTEMPT: rank $BERTH_RANK starts after step $step"
          while [ $step -lt 5 ]; do
            step=$((step + 1))
            # Only a complete shard gets its name.
            echo "state of step $step" >"part$BERTH_RANK"
            sync "part$BERTH_RANK"
            mv "part$BERTH_RANK" "step$step.rank$BERTH_RANK"
            until complete $step; do sleep 0.1; done
            [ "$BERTH_ATTEMPT.$BERTH_RANK.$step" != 1.1.3 ] || exit 1
          done
          echo "rank $BERTH_RANK finished"
          END
        ]
      }

      volume_mount {
        volume      = "checkpoints"
        destination = "/checkpoints"
      }
    }
  }
}
