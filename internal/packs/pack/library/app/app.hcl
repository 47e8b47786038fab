variable "env" {
  type        = map(string)
  description = "Environment variables. Keep secrets in env_from instead"
  default     = {}
}

variable "env_from" {
  type        = string
  description = "A variable of the namespace whose items become environment variables"
  default     = ""
  validation {
    condition     = can(regex("^[A-Za-z0-9_./-]*$", var.env_from))
    error_message = "use the path of a variable, such as shop/env"
  }
}

variable "public" {
  type        = bool
  description = "Accept requests without the password"
  default     = false
}

variable "network" {
  type        = string
  description = "Tenant network to join. Empty: the current one, or else the project's"
  default     = ""
  validation {
    condition     = var.network != "host"
    error_message = "name a tenant network; without one, the instances use their nodes' bridges"
  }
}

variable "port" {
  type        = number
  description = "Port of the load balancer. 0 chooses a free one"
  default     = 0
}

variable "host" {
  type        = string
  description = "Host name that the load balancer serves. Default: any"
  default     = ""
}

variable "tls" {
  type        = bool
  description = "Serve HTTPS, with a certificate from the cluster's CA"
  default     = true
}

variable "tls_certificate" {
  type        = string
  description = "Variable with the items cert and key, to serve HTTPS with your own certificate"
  default     = ""
}

variable "min" {
  type        = number
  description = "Smallest number of instances. 0 scales to zero"
  default     = 0
}

variable "max" {
  type        = number
  description = "Largest number of instances"
  default     = 10
}

variable "idle_after" {
  type        = string
  description = "Time without requests after which the last instance goes to standby"
  default     = "5m"
}

variable "stop_after" {
  type        = string
  description = "Time on standby after which the last instance stops"
  default     = "1h"
}

variable "size" {
  type        = string
  description = "Size of a volume for each instance, at /data. Default: no volume"
  default     = ""
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool"
  default     = ""
}
