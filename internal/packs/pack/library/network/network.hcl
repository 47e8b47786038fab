variable "network" {
  type        = string
  description = "Tenant network to join, or host for the nodes' network. Empty: the current one, or else the project's"
  default     = ""
}

variable "allow_from" {
  type        = list(string)
  description = "Clients that a tenant network admits, such as [\"group:web\", \"10.9.0.0/16\"]. Empty: the whole network"
  default     = []
}
