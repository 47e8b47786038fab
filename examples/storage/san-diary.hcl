# A task whose volume follows it to another node. It needs the pool of san.hcl, formatted and joined by a node.
#
#   berth apply -f examples/storage/san-diary.hcl
volume "diary" {
  pool = "san"
  size = "64MiB"
}

job "diary" {
  group "main" {
    volume "diary" {}
    task "write" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "while sleep 5; do date >> /data/log; sync /data/log; wc -l /data/log; done"]
      }
      volume_mount {
        volume      = "diary"
        destination = "/data"
      }
    }
  }
}
