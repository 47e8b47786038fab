# PostgreSQL and a VM with their data in the pool of ceph.hcl or hosts.hcl. If their node fails, both restart on
# another one. `make demo-cloud` builds the images and applies this file.
variable "postgres_image" { type = string }
variable "vm_image" { type = string }

volume "pgdata" {
  pool  = "ceph"
  size  = "512MiB"
  owner = "999:999"
}

job "postgres" {
  group "db" {
    volume "pgdata" {}

    task "postgres" {
      driver = "container"
      config {
        image   = var.postgres_image
        command = "sh"
        args = ["-ec", <<-END
          if [ ! -d /data/db ]; then
            rm -rf /data/new
            initdb --auth=trust /data/new
            mv /data/new /data/db
          fi
          exec postgres -D /data/db -h '' -k /alloc -c jit=off
        END
        ]
      }
      volume_mount {
        volume      = "pgdata"
        destination = "/data"
      }
      resources { memory = "512MiB" }
    }

    # Prints the existing rows, and then inserts more.
    task "client" {
      driver = "container"
      config {
        image   = var.postgres_image
        command = "sh"
        init    = true
        args = ["-ec", <<-END
          sql() { psql -h /alloc -qAtF ' ' -c "$1"; }
          until sql 'create table if not exists ledger (n serial, writer text)'; do sleep 1; done
          sql "select 'found', n, writer from ledger"
          while row=$(sql "insert into ledger (writer) values ('$BERTH_ALLOC_ID') returning n, writer"); do
            echo "acknowledged $row"
            sleep 0.5
          done
          exit 1
        END
        ]
      }
    }
  }
}

volume "ledger-root" {
  pool = "ceph"
  size = "64MiB"
}

volume "ledger-data" {
  pool = "ceph"
  size = "4MiB"
}

job "ledger" {
  group "vm" {
    task "vm" {
      driver       = "qemu"
      kill_timeout = "5s"
      config {
        image = var.vm_image
        disk "root" { volume = "ledger-root" }
        disk "data" { volume = "ledger-data" }
      }
      resources {
        cpu    = "500m"
        memory = "256MiB"
      }
    }
  }
}
