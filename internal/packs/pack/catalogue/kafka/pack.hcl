pack "kafka" {
  version     = "1.0.0"
  description = "Apache Kafka 4.3 in KRaft mode, with SCRAM authentication and TLS"
  category    = "Messaging"
  immutable   = ["replicas", "port", "pool"]
  include     = ["network", "store", "backups", "tls", "java"]

  # maven.txt is the output of hack/maven-pins for kafka_2.13, plus kafka-tools and slf4j-simple without their dependencies.
  image {
    packages = ["default-jre-headless", "openssl"]
    maven    = split("\n", trimspace(file("files/maven.txt")))
  }

  port "client" { prefer = 9092 }
  port "internal" { prefer = 19092 }
  port "controller" { prefer = 29092 }
  port "metrics" { prefer = 9404 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.metrics]
  }
  store {
    partitioned    = true
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
  }

  secret "password" {
    description = "Password of the superuser app"
    apply       = "apply-password"
  }
  secret "admin-password" { description = "Password with which the members authenticate each other, and the seed of their CA" }

  action "members" {
    description = "List the members, with their roles in the metadata quorum"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["members"])
  }
  action "topics" {
    description = "List the topics"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["topics"])
  }
  action "create-topic" {
    description = "Create a topic"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["create-topic"])
    parameter "name" { pattern = local.topic }
    parameter "partitions" {
      default = "3"
      pattern = "[1-9][0-9]{0,3}"
    }
    parameter "config" {
      description = "Settings of the topic, separated by spaces, such as \"cleanup.policy=compact retention.ms=60000\""
      default     = ""
    }
  }
  action "delete-topic" {
    description = "Delete a topic"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["delete-topic"])
    confirm     = "This deletes the topic's messages."
    parameter "name" { pattern = local.topic }
  }
  action "users" {
    description = "List the users and their permissions"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["users"])
  }
  action "create-user" {
    description = "Create a user, and print its password"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["create-user"])
    parameter "name" { pattern = local.user }
    parameter "prefix" {
      description = "Start of the names of the user's topics, consumer groups and transactional IDs, or * for all"
      pattern     = "\\*|${local.topic}"
    }
    parameter "access" {
      default = "read-write"
      pattern = "read|write|read-write"
    }
  }
  action "delete-user" {
    description = "Delete a user and its permissions"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["delete-user"])
    parameter "name" { pattern = local.user }
  }
  action "elect-leaders" {
    description = "Make a running copy the leader of each partition that has none"
    job         = pack.name
    service     = pack.name
    command     = concat(local.action, ["elect-leaders"])
    confirm     = "This loses the messages that the elected copies lack."
  }
  action "apply-password" {
    description = "Confirm that the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["sh", "/local/store.sh", "is", "applied"]
    all         = true
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = <<-END
    Bootstrap from ${pack.name}.${pack.namespace}.berth:${local.port} with ${local.protocol} and SCRAM-SHA-512, as the user app.
    Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
    CA certificate: berth pack run -n ${pack.namespace} ${pack.name} ca
  END
}

variable "replicas" {
  type        = number
  description = "Number of members. Each is a broker and a controller"
  default     = 1
  options     = [1, 3, 5]
}

variable "tls" {
  type        = bool
  description = "Require TLS from clients. The members always use it among themselves"
  default     = true
  validation {
    condition     = var.tls || var.tls_certificate == ""
    error_message = "tls_certificate needs tls"
  }
}

variable "fsync" {
  type        = bool
  description = "Write each batch to the disk before acknowledging it, so that it survives a power failure of all members"
  default     = false
}

variable "settings" {
  type        = map(string)
  description = "Further settings of the brokers, such as log.retention.hours"
  default     = {}
  validation {
    condition     = !contains([for name, value in var.settings : can(regex("^[a-z][a-z0-9._]*$", name)) && !can(regex("[\\r\\n]", value))], false)
    error_message = "use the names of Kafka's settings, and values of one line"
  }
  validation {
    condition     = !contains([for name, value in var.settings : !can(regex("^(node\\.id|broker\\.id|process\\.roles|log\\.dirs?|metadata\\.log\\.dir|super\\.users|authorizer\\..*|.*listener.*|controller\\.quorum\\.(voters|bootstrap.*)|sasl\\..*|ssl\\.(key|trust)store.*)$", name))], false)
    error_message = "the pack manages the settings for identity, directories, listeners and authentication"
  }
  validation {
    condition     = !contains(keys(var.settings), "min.insync.replicas")
    error_message = "Kafka reads min.insync.replicas only when it creates a cluster; set it in the config of a topic"
  }
}

variable "size" {
  type        = string
  description = "Size of each member's volume"
  default     = "20GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "port" {
  type        = number
  description = "Client port. 0: 9092, or on the nodes' network the first free one from there"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "cpu" {
  type        = string
  description = "CPU of each member"
  default     = "1"
}

variable "memory" {
  type        = string
  description = "Memory of each member. The heap is a third of it, and at most 6 GiB"
  default     = "2GiB"
  validation {
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|[7-9][0-9]{2})MiB)$", var.memory))
    error_message = "use at least 700MiB, in whole MiB or GiB"
  }
}
