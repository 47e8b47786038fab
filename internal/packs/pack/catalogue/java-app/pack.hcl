pack "java-app" {
  version     = "1.2.0"
  description = "A JAR or WAR on Java 17 behind a load balancer, scaling to zero"
  category    = "Applications"
  clone_data  = true
  include     = ["app"]

  image {
    packages = [
      "default-jre-headless", "tomcat10", "tomcat-jakartaee-migration", "haproxy", "curl", "unzip",
      "systemd-standalone-sysusers", "systemd-standalone-tmpfiles", # instead of systemd, for tomcat10
    ]
    overlay = var.app
  }

  port "http" { prefer = 8080 }

  network {
    name  = var.network
    ports = [local.port]
  }

  secret "password" {
    description = "Password of the user app, unless the application is public"
    apply       = "apply-password"
  }

  action "apply-password" {
    description = "Check that the instances use the secret password (runs when an upgrade supplies it)"
    job         = pack.name
    command     = var.public ? ["true"] : ["sh", "-c", "curl -fsS --noproxy '*' -u \"app:$(cat)\" http://127.0.0.1:${local.proxy_port}/.berth/login"]
    all         = true
    timeout     = "5m"
  }

  notes = <<-END
    Show the URL: berth get load_balancer -n ${pack.namespace} ${pack.name}${var.tls && var.tls_certificate == "" ? "\nSave the CA for clients: berth certificate ca > ca.pem" : ""}
    ${var.public ? "Requests need no password." : "Authenticate as the user app. Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password"}
  END
}

variable "app" {
  type        = string
  description = "The JAR or WAR. Set it with -upload app=FILE. Without app or url, an example page is served"
  default     = ""
}

variable "url" {
  type        = string
  description = "URL from which each instance downloads the JAR or WAR, instead of app"
  default     = ""
  validation {
    condition     = var.url == "" || (var.app == "" && can(regex("^https?://", var.url)))
    error_message = "use an HTTP or HTTPS URL, and do not set app"
  }
}

variable "sha256" {
  type        = string
  description = "SHA-256 checksum of the file at url"
  default     = ""
  validation {
    condition     = can(regex(var.url == "" ? "^$" : "^[0-9a-f]{64}$", var.sha256))
    error_message = "set 64 hexadecimal digits if url is set, and otherwise nothing"
  }
}

variable "app_port" {
  type        = number
  description = "Port on which the application listens. It is passed as PORT and SERVER_PORT"
  default     = 8080
  validation {
    condition     = var.app_port >= 1024 && var.app_port < 65535
    error_message = "use a port from 1024 to 65534"
  }
}

variable "health_path" {
  type        = string
  description = "Path that returns a status below 400 when the application is ready. Default: / with any status below 500"
  default     = ""
  validation {
    condition     = can(regex("^(/[A-Za-z0-9._~/?=&%-]*)?$", var.health_path))
    error_message = "use a path such as /actuator/health"
  }
}

variable "java_options" {
  type        = list(string)
  description = "Options of the JVM, such as -Dname=value"
  default     = []
}

variable "args" {
  type        = list(string)
  description = "Arguments of a JAR"
  default     = []
}

variable "requests" {
  type        = number
  description = "Requests per second that one instance should handle"
  default     = 100
}

variable "cpu" {
  type        = string
  description = "CPU of each instance"
  default     = "500m"
}

variable "memory" {
  type        = string
  description = "Memory of each instance"
  default     = "512MiB"
}
