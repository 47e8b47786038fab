# The task creates a random file once, and prints its checksum and the number of starts.
variable "name" {}
variable "recycle" { default = null }
variable "revision" { default = "1" }
job {
  name = var.name
  group "g" {
    stateful {
      sticky_disk = true
      recycle     = var.recycle
    }
    task "t" {
      driver       = "exec"
      kill_timeout = "1s"
      config {
        command = "/bin/sh"
        args = ["-c", <<-EOT
          cd $BERTH_ALLOC_DIR/data && echo >>starts
          [ -e file ] || head -c 512 /dev/urandom >file
          echo start $(wc -l <starts) $(sha256sum <file)
          exec sleep 3600
          EOT
        ]
      }
      env = { REVISION = var.revision }
      resources {
        cpu    = "20m"
        memory = "32MiB"
      }
    }
  }
}
