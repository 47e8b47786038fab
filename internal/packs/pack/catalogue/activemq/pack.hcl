pack "activemq" {
  version     = "1.1.0"
  description = "ActiveMQ Classic 5.17 with OpenWire and STOMP, as one broker or a network of brokers"
  category    = "Messaging"
  immutable   = ["pool"]
  include     = ["network", "store", "backups", "tls"]
  clone_data  = var.replicas == 1

  image { packages = ["activemq"] }

  port "openwire" { prefer = 61616 }
  port "stomp" { prefer = 61613 }
  port "tls" { prefer = 61617 }
  port "stomp_tls" { prefer = 61612 }
  port "metrics" { prefer = 9161 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = concat([local.port], [for name, port in pack.ports : port if name != "openwire"])
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
    partitioned    = true
    refuse_revert  = var.replicas > 1 ? "its brokers forward messages to each other, so a revert would repeat some and lose others" : ""
  }

  secret "password" {
    description = "Password of the user app"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }
  secret "network-password" { description = "Password with which the brokers connect to each other" }

  action "apply-password" {
    description = "Wait until the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "/local/store.sh", "is", "password.used"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = <<-END
    Connect to failover:(tcp://${pack.name}.${pack.namespace}.berth:${local.port}) as the user app. STOMP is on port ${pack.ports.stomp}.
    With TLS, the ports are ${pack.ports.tls} and ${pack.ports.stomp_tls}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
  END
}

variable "replicas" {
  type        = number
  description = "Number of brokers. Each needs its own node. Messages are forwarded between them, but not replicated"
  default     = 1
  validation {
    condition     = contains(range(1, 10), var.replicas)
    error_message = "use 1 to 9 brokers"
  }
}

variable "size" {
  type        = string
  description = "Size of each member's volume"
  default     = "10GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool"
  default     = ""
}

variable "port" {
  type        = number
  description = "Port for OpenWire clients. 0 chooses a free one"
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
  default     = "768MiB"
}
