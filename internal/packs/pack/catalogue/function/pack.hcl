pack "function" {
  version     = "1.2.0"
  description = "A Python or Node.js function behind a load balancer, scaling to zero, and optionally on a schedule"
  category    = "Applications"
  clone_data  = true
  include     = ["app"]

  image {
    packages = [var.runtime == "python" ? "python3" : "nodejs", "unzip"]
    overlay  = var.archive
  }

  port "http" { prefer = 8080 }

  network {
    name  = var.network
    ports = [8080]
  }

  secret "password" {
    description = "Password of the user app, unless the function is public"
    apply       = "apply-password"
  }

  action "apply-password" {
    description = "Check that the instances use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = var.public ? ["true"] : ["sh", "-c", "[ \"app:$(cat)\" = \"$(cat /secrets/credentials)\" ]"]
    all         = true
    timeout     = "5m"
  }

  dynamic "action" {
    when   = var.schedule != ""
    labels = ["run"]
    content {
      description = "Start a scheduled run now, and print its output"
      job         = "${pack.name}-schedule"
      timeout     = "24h"
    }
  }

  notes = <<-END
    Show the URL: berth get load_balancer -n ${pack.namespace} ${pack.name}${var.tls && var.tls_certificate == "" ? "\nSave the CA for clients: berth certificate ca > ca.pem" : ""}
    ${var.public ? "Requests need no password." : "Authenticate as the user app. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"}
  END
}

variable "runtime" {
  type        = string
  description = "Language of the function"
  default     = "python"
  options     = ["python", "node"]
}

variable "source" {
  type        = string
  description = "Source code that defines handler(request, response), up to 128 KiB. Default: an example"
  default     = ""
  validation {
    condition     = strlen(base64encode(var.source)) <= 174764
    error_message = "the source exceeds 128 KiB; put it in a ZIP file and use -upload archive=FILE"
  }
}

variable "archive" {
  type        = string
  description = "A ZIP file with handler.py or handler.js and its dependencies. Set it with -upload archive=FILE"
  default     = ""
  validation {
    condition     = var.archive == "" || var.source == ""
    error_message = "set source or archive, but not both"
  }
}

variable "schedule" {
  type        = string
  description = "Also call the function at these times: a cron expression such as \"0 3 * * *\", or \"@every 10m\""
  default     = ""
}

variable "time_zone" {
  type        = string
  description = "Time zone of the schedule"
  default     = "UTC"
  validation {
    condition     = var.time_zone == "UTC" || var.schedule != ""
    error_message = "set schedule too"
  }
}

variable "timeout" {
  type        = string
  description = "Time after which a scheduled run is stopped"
  default     = "15m"
  validation {
    condition     = var.timeout == "15m" || var.schedule != ""
    error_message = "set schedule too; a request's response must start within a minute"
  }
}

variable "requests" {
  type        = number
  description = "Requests per second that one instance should handle"
  default     = 50
}

variable "cpu" {
  type        = string
  description = "CPU of each instance"
  default     = "100m"
}

variable "memory" {
  type        = string
  description = "Memory of each instance"
  default     = "128MiB"
}
