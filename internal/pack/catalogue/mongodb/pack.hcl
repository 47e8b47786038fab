pack "mongodb" {
  version     = "1.0.0"
  description = "A MongoDB replica set, from an upstream image"
  category    = "Databases"
  immutable   = ["pool", "port", "database"]

  port "client" { prefer = 27017 }

  secret "password" { description = "Password of the user app" }
  secret "root-password" { description = "Password of the user root" }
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

  notes = "Connect to mongodb://app@${pack.name}.${pack.namespace}.berth:${local.port}/${var.database}?replicaSet=${pack.name}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"
}

variable "image" {
  type        = string
  description = "Image with mongod 8.0, mongosh, bash and coreutils"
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
  description = "Storage pool of the volumes"
  default     = "local"
}

variable "port" {
  type        = number
  description = "Client port. 0 selects the first free port from 27017"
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

variable "max_connections" {
  type        = number
  description = "Maximum number of connections per member"
  default     = 1000
  validation {
    condition     = var.max_connections >= 100 && var.max_connections <= 100000 && floor(var.max_connections) == var.max_connections
    error_message = "use a whole number from 100 to 100000"
  }
}
