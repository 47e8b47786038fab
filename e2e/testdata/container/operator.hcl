variable "lab" {}

backup_target "default" {
  location    = "${var.lab}/backups"
  credentials = "default/backups"
}

project_template "default" {
  limits { require_user_namespace = true }
}
