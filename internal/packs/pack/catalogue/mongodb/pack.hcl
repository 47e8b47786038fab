pack "mongodb" {
  version     = "1.1.0"
  description = "A MongoDB replica set, from an upstream image"
  category    = "Databases"
  immutable   = ["pool", "port", "database"]
  include     = ["network", "store", "backups", "tls"]

  port "client" { prefer = 27017 }
  dynamic "port" {
    when = var.metrics
    content {
      name   = "metrics"
      prefer = 9216
    }
  }

  network {
    name  = var.network
    allow = var.allow_from
    ports = concat([local.port], [for name, port in pack.ports : port if name != "client"])
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
  }

  secret "password" {
    description = "Password of the user app"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }
  secret "root-password" {
    description = "Password of the user root"
    apply       = "apply-root-password"
  }
  secret "peer-key" {
    description = "Key with which the members authenticate each other"
    pattern     = "[A-Za-z0-9]{16,1000}"
  }

  action "status" {
    description = "Show the state of each member"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "status"]
  }
  action "shrink" {
    description = "Remove surplus members from the replica set (runs before each upgrade)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "shrink", "${var.replicas}"]
    on          = ["before-upgrade"]
    timeout     = "10m"
  }
  action "apply-password" {
    description = "Wait until the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "uses", "password"]
    all         = true
    timeout     = "10m"
  }
  action "apply-root-password" {
    description = "Wait until the members use the secret root-password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "uses", "root-password"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = "Connect to mongodb://app@${pack.name}.${pack.namespace}.berth:${local.port}/${var.database}?replicaSet=${pack.name}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"
}

variable "image" {
  type        = string
  description = "Image with mongod 8.0, mongosh, bash, coreutils and, for TLS, openssl"
  default     = "docker.io/library/mongo:8.0"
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
  description = "Client port. 0: 27017, or on the nodes' network the first free one from there"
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
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[7-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 700MiB, in whole MiB or GiB"
  }
}

variable "database" {
  type        = string
  description = "Database that the user app owns"
  default     = "app"
  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,62}$", var.database)) && !contains(["admin", "config", "local"], var.database)
    error_message = "use up to 63 lower-case letters, digits and underscores, and not the name of a system database"
  }
}

variable "metrics" {
  type        = bool
  description = "Serve each member's statistics for Prometheus, as the service NAME-metrics. This takes about 200 MiB of its memory"
  default     = false
}

variable "max_connections" {
  type        = number
  description = "Maximum number of connections per member"
  default     = 1000
  validation {
    condition     = var.max_connections >= 100 && var.max_connections <= 100000 && floor(var.max_connections) == var.max_connections
    error_message = "use a whole number from 100 to 100000"
  }
}
