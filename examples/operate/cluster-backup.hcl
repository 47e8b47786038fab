# The first backup target starts nightly backups of all projects and of the cluster's state, keys and images.
# The second block only changes their number. Keep the password and the passphrase outside the cluster:
#
#   berth var put backups password=...      # before applying this file
#   berth operator snapshot passphrase      # afterwards

backup_target "default" {
  location    = "/mnt/backups"
  credentials = "default/backups"
}

cluster_backup "default" {
  schedule = "0 3 * * *"
  keep     = 14
}
