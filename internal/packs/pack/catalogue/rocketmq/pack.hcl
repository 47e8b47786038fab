pack "rocketmq" {
  version     = "1.0.0"
  description = "Apache RocketMQ 5.5 with automatic failover, access control and TLS"
  category    = "Messaging"
  immutable   = ["replicas", "port", "pool"]
  include     = ["network", "store", "backups", "tls", "java"]

  # maven.txt is the output of hack/maven-pins for rocketmq-broker, -namesrv, -controller and -tools, without the libraries for other platforms.
  image {
    packages = ["default-jre-headless", "openssl"]
    maven    = split("\n", trimspace(file("files/maven.txt")))
  }

  port "client" { prefer = 9876 }
  port "broker" { prefer = 10911 }
  port "replication" { prefer = 11912 }
  port "controller" { prefer = 12878 }
  port "health" { prefer = 13876 }
  port "metrics" { prefer = 5557 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.broker, pack.ports.broker - 2, pack.ports.metrics]
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
  }

  secret "password" {
    description = "Password of the superuser app"
    apply       = "apply-password"
  }
  secret "admin-password" { description = "Password with which the members authenticate each other" }
  secret "ca-seed" { description = "Secret from which the members derive their CA" }

  action "members" {
    description = "List the members, with their roles"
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
    parameter "queues" {
      default = "8"
      pattern = "[1-9][0-9]{0,2}"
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
      description = "Start of the names of the user's topics and consumer groups, or * for all"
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
    The name server is ${pack.name}.${pack.namespace}.berth:${local.port}${var.tls ? ", with TLS" : ""}. The access key is app.
    Secret key: berth var get -n ${pack.namespace} -key value ${pack.name}/password
    CA certificate: berth pack run -n ${pack.namespace} ${pack.name} ca
  END
}

variable "replicas" {
  type        = number
  description = "Number of members. Each is a name server, a controller and a copy of the broker"
  default     = 1
  options     = [1, 3]
}

variable "tls" {
  type        = bool
  description = "Require TLS from clients"
  default     = true
  validation {
    condition     = var.tls || var.tls_certificate == ""
    error_message = "tls_certificate needs tls"
  }
}

variable "synchronous" {
  type        = bool
  description = "Acknowledge a message only when it is on the master's disk and on every copy that is in sync, and on at least two of three members"
  default     = true
}

variable "settings" {
  type        = map(string)
  description = "Further settings of the brokers, such as fileReservedTime"
  default     = {}
  validation {
    condition     = !contains([for name, value in var.settings : can(regex("^[a-z][A-Za-z0-9]*$", name)) && !can(regex("[\\r\\n]", value))], false)
    error_message = "use the names of RocketMQ's settings, and values of one line"
  }
  validation {
    condition     = !contains([for name, value in var.settings : !can(regex("^(broker(Name|ClusterName|Id|IP.|Role|ElectionPriority)|messageStorePlugIn|.*Port|.*Addr|storePath.*|mappedFileSize.*|enable(ControllerMode|DLegerCommitLog)|.*[Aa]uth(entication|orization).*|metrics(Exporter|Prom).*)$", name))], false)
    error_message = "the pack manages the settings for identity, files, ports, roles and authentication"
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
  description = "Port of the name servers. 0: 9876, or on the nodes' network the first free one from there"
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
    condition     = can(regex("^([1-9][0-9]*GiB|([1-9][0-9]{3,}|9[0-9]{2})MiB)$", var.memory))
    error_message = "use at least 900MiB, in whole MiB or GiB"
  }
}
