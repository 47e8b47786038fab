# berth apply -f examples/storage/volumes.hcl
# A volume with a size and hourly snapshots, and a volume for each of two instances.

volume "journal" {
  size = "512MiB"
  snapshot {
    schedule = "0 * * * *"
    keep     = 24
  }
}

job "journal" {
  group "main" {
    volume "journal" {}
    task "write" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "while sleep 1; do date >> /data/log; done"]
      }
      volume_mount {
        volume      = "journal"
        destination = "/data"
      }
    }
  }

  group "shards" {
    count = 2
    volume "shard" {
      per_instance {
        size   = "512MiB"
        follow = true
      }
    }
    task "write" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "while sleep 1; do date >> /data/log; done"]
      }
      volume_mount {
        volume      = "shard"
        destination = "/data"
      }
    }
  }
}
