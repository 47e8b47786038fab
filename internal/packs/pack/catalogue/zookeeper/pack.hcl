pack "zookeeper" {
  version     = "1.1.0"
  description = "ZooKeeper 3.8 with SASL authentication and dynamic membership"
  category    = "Coordination"
  immutable   = ["port", "pool"]
  include     = ["network", "store", "backups", "tls"]

  image { packages = ["libzookeeper-java", "default-jre-headless", "python3-kazoo"] }

  port "client" { prefer = 2181 }
  port "quorum" { prefer = 2888 }
  port "election" { prefer = 3888 }
  port "tls" { prefer = 2281 }
  port "metrics" { prefer = 9141 }

  network {
    name  = var.network
    allow = var.allow_from
    ports = [local.port, pack.ports.tls, pack.ports.metrics]
  }
  store {
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
  }

  secret "password" {
    description = "Password of the SASL user app"
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }
  secret "admin-password" { description = "Password of the superuser admin, and of the members" }

  action "members" {
    description = "List the voting members and their roles"
    job         = pack.name
    command     = ["python3", "/local/member.py", "list"]
  }
  action "resize" {
    description = "Match the voting members to the variable replicas. Upgrades do this automatically"
    job         = pack.name
    command     = ["python3", "/local/member.py", "resize", tostring(var.replicas)]
    on          = ["before-upgrade"]
    timeout     = "5m"
  }
  action "apply-password" {
    description = "Wait until the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = ["/bin/sh", "-c", "sh /local/store.sh is password.used && bash /local/check.sh 'leader|follower' >&2"]
    all         = true
    timeout     = "10m"
  }
  action "ca" {
    description = "Print the CA certificate for TLS clients, unless tls_certificate is set"
    job         = pack.name
    command     = ["cat", "/secrets/ca.pem"]
  }

  notes = <<-END
    Connect to ${pack.name}.${pack.namespace}.berth:${local.port} with SASL (DIGEST-MD5) as the user app. TLS is on port ${pack.ports.tls}.
    Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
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
  default     = "5GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "port" {
  type        = number
  description = "Port for clients. 0 chooses a free one"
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
}
