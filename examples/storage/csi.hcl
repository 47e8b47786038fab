# berth apply -f examples/storage/csi.hcl -var image=registry.example/array-csi:1
# A CSI plugin runs on every node, and provides the pool "array". Then:
#
#   berth volume create -pool array -size 1GiB data
#
# Each agent's container block needs allow_privileged = true and host_paths = ["/run/berth/csi", "/dev"].

variable "image" {}

storage_pool "array" {
  csi { plugin = "default/array-csi" }
}

job "array-csi" {
  type = "system"
  group "plugin" {
    network { mode = "host" } # the kernel's connections to the array must outlive the plugin
    task "plugin" {
      driver = "container"
      env    = { CSI_ENDPOINT = "unix:///run/berth/csi/default/array-csi/csi.sock" }
      config {
        image      = var.image
        privileged = true

        # The plugin publishes devices in this directory, so its mounts must reach the host.
        mount {
          host_path   = "/run/berth/csi/default/array-csi"
          path        = "/run/berth/csi/default/array-csi"
          writable    = true
          propagation = "rshared"
        }
        mount {
          host_path = "/dev"
          path      = "/dev"
          writable  = true
        }
      }
    }
  }
}
