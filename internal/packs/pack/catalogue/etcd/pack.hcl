pack "etcd" {
  version     = "1.1.0"
  description = "etcd, a consistent key/value store"
  category    = "Coordination"
  immutable   = ["pool", "port"]
  include     = ["network", "store", "backups", "tls"]

  image { packages = ["etcd-server", "etcd-client", "socat"] }

  port "client" { prefer = 2379 }
  port "tls" { prefer = 2479 }
  port "peer" { prefer = 12380 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.tls]
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
    certificate    = var.tls_certificate
  }

  secret "password" {
    description = "Password of the user root"
    apply       = "apply-password"
  }
  secret "peer-key" { description = "Secret from which the members derive their TLS key" }

  action "status" {
    description = "Show the members, the leader and the database sizes"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "status"]
  }
  action "defragment" {
    description = "Release unused space in each member's database, and clear alarms"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "defragment"]
    all         = true
  }
  action "shrink" {
    description = "Remove surplus members from the quorum (runs before each upgrade)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "shrink", "${var.replicas}"]
    on          = ["before-upgrade"]
    timeout     = "5m"
  }
  action "apply-password" {
    description = "Make the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "uses-password"]
    all         = true
    timeout     = "5m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = "Connect to http://${pack.name}.${pack.namespace}.berth:${local.port}, or with TLS on port ${pack.ports.tls}, as root. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"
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
  default     = "4GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "port" {
  type        = number
  description = "Client port. 0: 2379, or on the nodes' network the first free one from there"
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
  default     = "512MiB"
  validation {
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[2-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 200MiB, in whole MiB or GiB"
  }
}

variable "history" {
  type        = string
  description = "How long old revisions are kept before compaction"
  default     = "1h"
  validation {
    condition     = can(regex("^[1-9][0-9]{0,4}[mh]$", var.history))
    error_message = "use minutes or hours, such as 30m or 24h"
  }
}
