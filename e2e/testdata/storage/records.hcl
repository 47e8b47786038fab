# Writers on RBD and on CephFS. Each appends numbered records to a file of its own, and acknowledges each after its fsync.
# The fsync uses the descriptor of the write, because ceph-fuse reports a failed write only to those that are open.
locals {
  script = <<-END
    read -r writer </proc/sys/kernel/random/uuid
    touch /data/$writer
    sync /data
    n=0
    while n=$((n + 1)); do
      echo "$n $writer" | dd of=/data/$writer oflag=append conv=notrunc,fsync status=none
      echo "acknowledged $n $writer"
      sleep 0.5
    done
  END
}

volume "rbd" {
  pool = "ceph"
  size = "300MiB"
}

volume "cephfs" {
  pool   = "ceph"
  size   = "300MiB"
  shared = true
}

job "rbd" {
  update { min_healthy_time = "1s" }
  group "g" {
    volume "rbd" {}
    task "rbd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-ec", local.script]
      }
      volume_mount {
        volume      = "rbd"
        destination = "/data"
      }
    }
  }
}

job "cephfs" {
  type = "system"
  group "g" {
    volume "cephfs" { access = "shared" }
    task "cephfs" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-ec", local.script]
      }
      volume_mount {
        volume      = "cephfs"
        destination = "/data"
      }
    }
  }
}
