pack "rabbitmq" {
  version     = "1.1.0"
  description = "RabbitMQ 3.10 with quorum queues and the management UI"
  category    = "Messaging"
  immutable   = ["pool"]
  include     = ["network", "store", "backups", "tls"]

  image { packages = ["rabbitmq-server"] }

  port "amqp" { prefer = 5672 }
  port "management" { prefer = 15672 }
  port "cluster" { prefer = 25672 }
  port "epmd" { prefer = 4369 }
  port "tls" { prefer = 5671 }
  port "management_tls" { prefer = 15671 }
  port "metrics" { prefer = 15692 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.tls, pack.ports.management, pack.ports.management_tls, pack.ports.metrics]
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
    partitioned    = true # RabbitMQ 3.10 cannot recover a quorum queue from a minority of its members
  }

  secret "password" {
    description = "Password of the administrator app"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }
  secret "cookie" { description = "Erlang cookie, with which members and command-line tools authenticate" }

  action "status" {
    description = "Show the members, partitions and alarms"
    job         = pack.name
    command     = ["rabbitmqctl", "cluster_status"]
  }
  action "rebalance" {
    description = "Spread the queues' leaders over the members"
    job         = pack.name
    command     = ["rabbitmq-queues", "rebalance", "all"]
  }
  action "resize" {
    description = "Match the cluster to the variable replicas. Upgrades do this automatically"
    job         = pack.name
    command     = ["python3", "/local/member.py", "resize", tostring(var.replicas)]
    on          = ["before-upgrade"]
    timeout     = "15m"
  }
  action "force-boot" {
    description = "Start a member that waits for one that is lost"
    job         = pack.name
    command     = ["bash", "/local/check.sh", "force-boot"]
    confirm     = "This loses the changes that only the lost member had."
  }
  action "apply-password" {
    description = "Make the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "-c", "sh /local/store.sh is password && bash /local/check.sh set-password"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = <<-END
    Connect to amqp://app@${pack.name}.${pack.namespace}.berth:${local.port}. The management UI is on port ${pack.ports.management}.
    With TLS, the ports are ${pack.ports.tls} and ${pack.ports.management_tls}. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
    Only quorum queues are replicated. Declare queues with x-queue-type=quorum.
  END
}

variable "replicas" {
  type        = number
  description = "Number of members. Each needs its own node"
  default     = 1
  options     = [1, 3, 5, 7]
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
  description = "Port for AMQP clients. 0 chooses a free one"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "cpu" {
  type        = string
  description = "CPU of each member"
  default     = "500m"
}

variable "memory" {
  type        = string
  description = "Memory of each member"
  default     = "1GiB"
}
