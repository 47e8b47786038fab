agent {
  conditions { root = "/run/root" }
  metal {
    boot_dir = "/run/boot"
    network "metal" { range = "10.77.0.100-10.77.0.199" }
  }
}
