pack "monitoring" {
  version     = "1.2.0"
  description = "Prometheus 2.42 and Alertmanager 0.25, scraping Berth and evaluating its alerting rules"
  category    = "Monitoring"
  immutable   = ["pool"]
  clone_data  = true
  include     = ["network", "store", "backups", "tls"]

  image { packages = ["prometheus", "prometheus-alertmanager", "apache2-utils", "curl"] }

  port "http" { prefer = 9090 }
  port "alertmanager" { prefer = 9093 }
  port "gossip" { prefer = 9094 }

  network {
    name  = var.scope == "network" ? var.network : "host"
    allow = var.allow_from
    ports = [local.port, pack.ports.alertmanager]
  }
  store {
    partitioned    = true
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
    refuse_revert  = var.replicas > 1 ? "the other members would keep the later samples; restore a backup instead" : ""
  }

  secret "password" {
    description = "Password of the user admin"
    pattern     = "[A-Za-z0-9._~-]{1,72}" # bcrypt ignores the rest
    apply       = "apply-password"
  }
  secret "ca-seed" { description = "Secret from which the members derive their certificate authority" }

  action "apply-password" {
    description = "Check that the members use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command = concat(
      ["sh", "-c", "sh /local/store.sh is password && curl --fail --fail-early --config /secrets/curlrc \"$@\" >&2", "sh", "${local.url}/-/ready"],
      var.alertmanager_config == "" ? [] : ["${local.scheme}://${pack.name}-alertmanager.${pack.namespace}.berth:${pack.ports.alertmanager}/-/ready"],
    )
    all     = true
    timeout = "5m"
  }
  dynamic "action" {
    when   = local.scheme == "https"
    labels = ["ca"]
    content {
      description = "Print the CA certificate for TLS clients"
      job         = pack.name
      command     = ["cat", "/secrets/ca.pem"]
    }
  }

  action "query" {
    description = "Evaluate a PromQL expression"
    job         = pack.name
    command     = ["sh", "/local/query.sh"]
    parameter "expr" {
      description = "The expression. By default, the firing alerts"
      default     = "ALERTS{alertstate=\"firing\"}"
    }
  }

  dynamic "action" {
    when   = var.alertmanager_config != ""
    labels = ["alerts"]
    content {
      description = "List the alerts that Alertmanager has received"
      job         = "${pack.name}-alertmanager"
      command     = ["sh", "/local/amtool.sh", "alert", "query"]
    }
  }

  # Prometheus does not start with an invalid rule. Linux limits an argument to 128 KiB.
  dynamic "action" {
    when   = var.rules != "" && strlen(base64encode(var.rules)) < 131072
    labels = ["check-rules"]
    content {
      description = "Check the variable rules (runs before each upgrade)"
      job         = pack.name
      command     = ["sh", "-c", "echo $0 | base64 -d | promtool check rules --lint=none /dev/stdin", base64encode(var.rules)]
      on          = ["before-upgrade"]
      timeout     = "2m"
    }
  }

  notes = <<-END
    Open ${local.scheme}://${pack.name}.${pack.namespace}.berth:${local.port} as the user admin.
    Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
    ${var.scope == "network" ? "The variable services lists the targets." : "Agents are scraped if they set agent.metrics.address, and services if they have the tag \"metrics\"."}
  END
}

variable "replicas" {
  type        = number
  description = "Number of Prometheus servers, and of Alertmanagers. Each server needs its own node, and scrapes all targets"
  default     = 1
  options     = [1, 2, 3]
}

variable "scope" {
  type        = string
  description = "What to monitor: Berth with the jobs of all namespaces or of this one, or only services on a tenant network"
  default     = "all"
  options     = ["all", "namespace", "network"]
  validation {
    condition     = var.scope == "network" || contains(["", "host"], var.network)
    error_message = "only scope=network can use a tenant network, which does not reach Berth's servers and agents"
  }
}

variable "services" {
  type        = list(string)
  description = "With scope=network: the services to scrape, such as [\"orders-metrics\"]"
  default     = []
  validation {
    condition     = (var.scope == "network") == (length(var.services) > 0)
    error_message = "scope=network needs at least one service, and the other scopes find theirs by the tag metrics"
  }
  validation {
    condition     = !contains([for name in var.services : can(regex("^[a-z0-9][a-z0-9-]{0,62}$", name))], false)
    error_message = "use the names of services in this namespace"
  }
}

variable "interval" {
  type        = string
  description = "Time between scrapes, and between evaluations of the rules"
  default     = "15s"
  validation {
    condition     = can(regex("^[1-9][0-9]{0,2}[sm]$", var.interval))
    error_message = "use seconds or minutes, such as 30s"
  }
}

variable "retention" {
  type        = string
  description = "How long samples are kept. The oldest are deleted earlier if they fill 70% of the volume"
  default     = "15d"
  validation {
    condition     = can(regex("^[1-9][0-9]{0,3}[hdwy]$", var.retention))
    error_message = "use hours, days, weeks or years, such as 30d"
  }
}

variable "alertmanager_config" {
  type        = string
  description = "Berth variable whose item config is an Alertmanager configuration. If set, the pack runs Alertmanager"
  default     = ""
  validation {
    condition     = can(regex("^[A-Za-z0-9/._-]*$", var.alertmanager_config))
    error_message = "use the name of a variable, such as alerts/alertmanager"
  }
}

variable "alertmanagers" {
  type        = list(string)
  description = "Other Alertmanagers that receive the alerts, as HOST:PORT"
  default     = []
  validation {
    condition     = length([for a in var.alertmanagers : a if !can(regex("^[][A-Za-z0-9.:-]+:[0-9]+$", a))]) == 0
    error_message = "use HOST:PORT"
  }
}

variable "rules" {
  type        = string
  description = "A Prometheus rule file to load in addition to Berth's"
  default     = ""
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
  description = "Port of the web UI and the API. 0 chooses a free one"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "tls" {
  type        = bool
  description = "Serve HTTPS instead of HTTP. tls_certificate implies it"
  default     = true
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
}
