# Appends numbered records to a file, and acknowledges each after its fsync. An acknowledgment has the
# time at which the write began; all hosts of the lab share that clock.
variable "image" { type = string }

volume "records" {
  pool = "ceph"
  size = "300MiB"
}

job "writer" {
  group "g" {
    volume "records" {}
    task "writer" {
      driver = "container"
      config {
        image   = var.image
        command = "sh"
        init    = true
        args = ["-ec", <<-END
          read -r writer </proc/sys/kernel/random/uuid
          touch /data/records
          sync /data
          n=$(wc -l </data/records)
          while :; do
            n=$((n + 1))
            read -r began _ </proc/uptime
            echo "$n $writer" >>/data/records
            sync /data/records
            echo "acknowledged $n $writer $began"
            sleep 0.1
          done
        END
        ]
      }
      volume_mount {
        volume      = "records"
        destination = "/data"
      }
    }
  }
}
