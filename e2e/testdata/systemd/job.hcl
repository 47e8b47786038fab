variable "tpm" { default = false }

job "NAME" {
  group "vm" {
    task "vm" {
      driver = "qemu"
      config {
        image = "/opt/vm.img"
        tpm   = var.tpm
      }
      resources {
        cpu    = "100m"
        memory = "32MiB"
      }
    }
  }
  group "process" {
    task "process" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
      resources {
        cpu    = "100m"
        memory = "32MiB"
      }
    }
  }
}
