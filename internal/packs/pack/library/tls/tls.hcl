variable "tls_certificate" {
  type        = string
  description = "Variable with the items cert and key that clients are served. Empty: a certificate of the installation's own CA"
  default     = ""
  validation {
    condition     = can(regex("^[A-Za-z0-9._/-]*$", var.tls_certificate))
    error_message = "use the name of a variable, such as tls/orders"
  }
}

locals {
  tls_templates = merge(
    { "tls.sh" = { data = file("files/berth/tls.sh"), perms = "0644", change_mode = "none" } },
    {
      for name in compact([var.tls_certificate]) :
      "$${BERTH_SECRETS_DIR}/own.pem" => { data = "{{ with var \"${name}\" }}{{ .cert }}\n{{ .key }}\n{{ end }}", perms = "0400", change_mode = "restart" }
    },
  )
}
