# Installs an operating system on whole machines. `make demo-metal` runs it on an emulated server.
#
#   berth machine enroll m1 -bmc ipmi://10.0.0.201 -username admin -password-file - -boot-mac 52:54:00:77:00:01
#   berth image import debian-12 debian-12-generic-amd64.qcow2
#   berth job plan examples/metal.hcl     # names every disk with data that would be wiped
#   berth job run -var ssh_key="$(cat ~/.ssh/id_ed25519.pub)" examples/metal.hcl
#   berth machine console m1
#
variable "image" {
  type        = string
  default     = "debian-12"
  description = "Name of a raw or qcow2 whole-disk image in the cluster's store."
}

variable "ssh_key" {
  type        = string
  default     = ""
  description = "Public SSH key of the user admin."
}

job "metal" {
  group "machine" {
    count = 1

    task "os" {
      driver = "metal"

      config {
        image = var.image

        # Only this disk is written.
        root_disk {
          pick = "smallest"
        }

        cloud_init {
          user "admin" {
            sudo     = true
            ssh_keys = var.ssh_key == "" ? [] : [var.ssh_key]
          }
        }

        # Uncomment to make the machine a host for containers and VMs.
        # join {}
      }
    }
  }
}
