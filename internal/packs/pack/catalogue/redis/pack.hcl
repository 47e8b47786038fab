pack "redis" {
  version     = "1.1.0"
  description = "Redis with failover by Sentinel"
  category    = "Databases"
  immutable   = ["pool", "port"]
  include     = ["network", "store", "backups", "tls"]

  image { packages = concat(["redis-server"], var.metrics ? ["prometheus-redis-exporter"] : []) }

  port "client" { prefer = 6379 }
  port "tls" { prefer = 6479 }
  port "sentinel" { prefer = 26379 }
  dynamic "port" {
    when = var.metrics
    content {
      name   = "metrics"
      prefer = 9121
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
    certificate    = var.tls_certificate
  }

  secret "password" {
    description = "Password of Redis and Sentinel"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }

  action "switchover" {
    description = "Make a replica the primary, without losing writes"
    job         = pack.name
    service     = "${pack.name}-rw"
    command     = ["/bin/sh", "/local/action.sh", "switchover"]
    timeout     = "5m"
  }
  action "promote" {
    description = "Let Sentinel promote the replica in -member, although it has not synchronized since it started"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "promote"]
    confirm     = "Writes that this member lacks are lost."
  }
  action "repair" {
    description = "Truncate a damaged append-only file that keeps a member from starting"
    job         = pack.name
    command     = ["/bin/sh", "/local/action.sh", "repair"]
    all         = true
    confirm     = "Writes after the damaged position are lost."
  }
  action "shrink" {
    description = "Move the primary off surplus members (runs before each upgrade)"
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

  notes = <<-T
    Connect to ${pack.name}-rw.${pack.namespace}.berth:${local.port}, or ask Sentinel at ${pack.name}-sentinel.${pack.namespace}.berth:${pack.ports.sentinel} for the master "${pack.name}".
    TLS is on port ${pack.ports.tls}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
  T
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
  default     = "2GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "port" {
  type        = number
  description = "Client port. 0: 6379, or on the nodes' network the first free one from there"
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
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[1-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 100MiB, in whole MiB or GiB"
  }
}

variable "eviction" {
  type        = string
  description = "What Redis does when its data fills half of the memory (maxmemory-policy)"
  default     = "noeviction"
  options     = ["noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"]
}

variable "metrics" {
  type        = bool
  description = "Run Prometheus's exporter in each member, as the service NAME-metrics"
  default     = false
}

variable "fsync" {
  type        = string
  description = "When writes are flushed to disk (appendfsync)"
  default     = "everysec"
  options     = ["always", "everysec", "no"]
}
