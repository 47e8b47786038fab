variable "backup_target" {
  type        = string
  description = "Backup target for the members' volumes. Empty: the project's backup policy, if any"
  default     = ""
}

variable "backup_schedule" {
  type        = string
  description = "When to back up to backup_target, as a cron expression in UTC"
  default     = "0 2 * * *"
  validation {
    condition     = var.backup_schedule == "0 2 * * *" || var.backup_target != ""
    error_message = "set backup_target too"
  }
}

variable "backup_keep" {
  type        = number
  description = "Number of backups to keep for each member"
  default     = 7
  validation {
    condition     = var.backup_keep == 7 || var.backup_target != ""
    error_message = "set backup_target too"
  }
}

variable "restore_from" {
  type        = string
  description = "Installation whose backup is restored if the members have no volumes. It may be this one"
  default     = ""
  validation {
    condition     = can(regex("^([a-z][a-z0-9-]{0,31})?$", var.restore_from))
    error_message = "use the name of an installation in this namespace"
  }
}

variable "restore_backup" {
  type        = string
  description = "ID of the backup that restore_from selects. Empty: the newest"
  default     = ""
  validation {
    condition     = var.restore_backup == "" || (var.restore_from != "" && can(regex("^[0-9a-f]{8,64}$", var.restore_backup)))
    error_message = "use an ID from berth backup list, and set restore_from"
  }
}

locals {
  # The backup block of the members' volumes, if any.
  backups = [for target in compact([var.backup_target]) : { target = target, schedule = var.backup_schedule, keep = var.backup_keep }]
}
