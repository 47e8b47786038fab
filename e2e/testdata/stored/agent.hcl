agent {
  backups = ["/srv/backups"]
  qemu { image_dirs = ["/srv/images"] }
}
