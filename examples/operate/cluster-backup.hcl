# Backs up the cluster's state, keys and images every night. First create the two variables, and keep
# a copy of the passphrase outside the cluster:
#
#   berth var put backups password=...
#   berth var put @cluster-backup passphrase=...

backup_target "default" {
  location    = "/mnt/backups"
  credentials = "default/backups"
}

cluster_backup "default" {
  schedule = "0 3 * * *"
  keep     = 14
}
