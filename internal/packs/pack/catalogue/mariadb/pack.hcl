pack "mariadb" {
  version     = "1.2.0"
  description = "MariaDB with synchronous replication by Galera"
  category    = "Databases"
  immutable   = ["pool", "database"]
  include     = ["network", "store", "tls", "metrics"]

  image { packages = ["mariadb-server", "mariadb-client", "mariadb-backup", "galera-4", "socat", "procps"] }

  port "client" { prefer = 3306 }
  port "galera" { prefer = 4567 }
  port "ist" { prefer = 4667 }
  port "sst" { prefer = 4767 }
  port "state" { prefer = 4867 }
  port "metrics" { prefer = 9104 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.metrics]
  }
  store {
    archive        = "backups"
    restore_from   = var.restore_from
    restore_backup = local.restored_copy
  }

  secret "password" {
    description = "Password of the user app"
    apply       = "apply-password"
  }
  secret "root-password" {
    description = "Password of the user root"
    apply       = "apply-root-password"
  }
  secret "peer-key" { description = "Secret from which the members derive their certificate authority" }

  action "status" {
    description = "Show the state of each member"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "status"]
  }
  action "backup" {
    description = "Create a backup, and list the backups"
    job         = "${pack.name}-backup"
  }
  action "restore" {
    description = "Replace the databases with those of a backup"
    job         = "${pack.name}-restore"
    confirm     = "This replaces every database that the backup contains."
    parameter "backup" {
      description = "Name of the backup"
      default     = "latest"
      pattern     = "latest|[0-9]{8}-[0-9]{6}"
    }
  }
  action "bootstrap" {
    description = "Start the cluster from the members that are waiting, without the missing ones"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "bootstrap"]
    confirm     = "The missing members must be stopped. Transactions that only they have are lost."
  }
  action "shrink" {
    description = "Check that the members that remain have all data (runs before each upgrade)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "shrink", "${var.replicas}"]
    on          = ["before-upgrade"]
  }
  action "apply-password" {
    description = "Wait until the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/store.sh", "is", "password.used"]
    all         = true
    timeout     = "10m"
  }
  action "apply-root-password" {
    description = "Wait until the members use the secret root-password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/store.sh", "is", "root-password.used"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = "Connect to ${pack.name}-rw.${pack.namespace}.berth:${local.port} as app, database ${var.database}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"
}

variable "replicas" {
  type        = number
  description = "Number of members, each on its own node"
  default     = 1
  options     = [1, 3, 5]
}

variable "size" {
  type        = string
  description = "Size of each member's volume"
  default     = "10GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "port" {
  type        = number
  description = "Client port. 0: 3306, or on the nodes' network the first free one from there"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "cpu" {
  type        = string
  description = "CPU of each member"
  default     = "250m"
}

variable "memory" {
  type        = string
  description = "Memory of each member"
  default     = "1GiB"
  validation {
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[5-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 500MiB, in whole MiB or GiB"
  }
}

variable "database" {
  type        = string
  description = "Database that the user app owns"
  default     = "app"
  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,63}$", var.database)) && !contains(["mysql", "sys", "information_schema", "performance_schema"], var.database)
    error_message = "use up to 64 lower-case letters, digits and underscores, and not the name of a system database"
  }
}

variable "max_connections" {
  type        = number
  description = "Maximum number of client connections per member"
  default     = 200
  validation {
    condition     = var.max_connections >= 20 && var.max_connections <= 100000 && floor(var.max_connections) == var.max_connections
    error_message = "use a whole number from 20 to 100000"
  }
}

variable "backup_schedule" {
  type        = string
  description = "Cron schedule of the backups, in UTC. Empty: only on demand"
  default     = "0 2 * * *"
}

variable "backup_keep" {
  type        = number
  description = "Number of backups to keep"
  default     = 7
  validation {
    condition     = var.backup_keep >= 1 && floor(var.backup_keep) == var.backup_keep
    error_message = "use a whole number, at least 1"
  }
}

variable "backup_size" {
  type        = string
  description = "Size of the volume for backups"
  default     = "10GiB"
}

variable "backup_target" {
  type        = string
  description = "A backup_target that receives a copy of the volume for backups every hour. Empty: that of the project's policy, if any"
  default     = ""
}

variable "restore_from" {
  type        = string
  description = "Installation whose backup is loaded if the members have no volumes. It may be this one"
  default     = ""
  validation {
    condition     = can(regex("^([a-z][a-z0-9-]{0,31})?$", var.restore_from))
    error_message = "use the name of an installation"
  }
}

locals {
  restored_copy = can(regex("^[0-9a-f]+$", var.restore_backup)) ? var.restore_backup : ""
}

variable "restore_backup" {
  type        = string
  description = "Name of the backup that restore_from loads, or the ID of a copy of all backups in the backup target"
  default     = "latest"
  validation {
    condition     = can(regex("^(latest|[0-9]{8}-[0-9]{6}|[0-9a-f]{8,64})$", var.restore_backup))
    error_message = "use latest, a name such as 20260131-020000, or an ID from berth backup list"
  }
}
