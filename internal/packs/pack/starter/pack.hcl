pack "starter" {
  version     = "0.1.0"
  description = "A web server with a password"

  # The servers build this image from Debian packages.
  image {
    packages = ["busybox"]
  }

  port "http" {
    prefer = 8080
  }

  secret "password" {
    description = "Password of the user admin"
  }

  action "page" {
    description = "Print the page that a member serves"
    job         = pack.name
    command     = ["cat", "/local/www/index.html"]
  }

  notes = <<-EOT
    Open http://${pack.name}.${pack.namespace}.berth:${pack.ports.http}/ as admin.
    Password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
  EOT
}

variable "replicas" {
  type        = number
  description = "Number of instances, each on its own node"
  default     = 1

  validation {
    condition     = var.replicas >= 1 && var.replicas <= 9
    error_message = "use 1 to 9"
  }
}

variable "greeting" {
  type        = string
  description = "Text of the page"
  default     = "Hello"
}
