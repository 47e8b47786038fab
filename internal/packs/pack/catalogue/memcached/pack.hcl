pack "memcached" {
  version     = "1.1.0"
  description = "Memcached, an in-memory cache"
  category    = "Databases"
  immutable   = ["pool"]
  include     = ["network", "tls", "metrics"]

  image { packages = ["memcached", "socat"] }

  port "client" { prefer = 11211 }
  port "tls" { prefer = 11311 }
  port "metrics" { prefer = 9150 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.tls, pack.ports.metrics]
  }

  secret "password" {
    description = "Password of the user app"
    pattern     = "[A-Za-z0-9._~-]{1,200}"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }

  action "apply-password" {
    description = "Wait until the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "-c", "cmp -s - /secrets/password && sh /local/stats.sh | grep -q ^pid"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = <<-T
    Servers: ${join(" ", [for i in range(var.replicas) : "m${i}.${pack.name}-members.${pack.namespace}.berth:${local.port}"])}
    Authenticate as app, with the text protocol. TLS is on port ${pack.ports.tls}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
  T
}

variable "replicas" {
  type        = number
  description = "Number of members, each on its own node. Clients spread the keys over them"
  default     = 1
  validation {
    condition     = contains(range(1, 65), var.replicas)
    error_message = "use a whole number from 1 to 64"
  }
}

variable "size" {
  type        = string
  description = "Size of each member's volume"
  default     = "1GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes"
  default     = "local"
}

variable "port" {
  type        = number
  description = "Client port. 0: 11211, or on the nodes' network the first free one from there"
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
  default     = "256MiB"
  validation {
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[1-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 100MiB, in whole MiB or GiB"
  }
}

variable "max_connections" {
  type        = number
  description = "Maximum number of client connections per member"
  default     = 1024
  validation {
    condition     = var.max_connections >= 100 && var.max_connections <= 100000 && floor(var.max_connections) == var.max_connections
    error_message = "use a whole number from 100 to 100000"
  }
}
