# A pack without an image: berth pack install ./examples/packs/counter hits
pack "counter" {
  version     = "1.0.0"
  description = "Counts the starts of its members, each on its own volume"
  immutable   = ["unit"]
  clone_data  = true

  secret "token" {
    description = "Shows how a task reads a generated secret"
  }

  action "count" {
    description = "Print the count of every member"
    job         = pack.name
    all         = true
    command     = ["/bin/sh", "-c", "wc -l </data/starts"]
  }

  action "reset" {
    description = "Set the counts to 0"
    job         = pack.name
    all         = true
    confirm     = "This deletes the counts."
    command     = ["/bin/sh", "-c", ": >/data/starts"]
  }

  notes = "See the counts with: berth pack run -n ${pack.namespace} ${pack.name} count"
}

variable "replicas" {
  type        = number
  description = "Number of members"
  default     = 1
  options     = [1, 2, 3]
}

variable "unit" {
  type        = string
  description = "Word that is recorded for each start"
  default     = "start"

  validation {
    condition     = can(regex("^[a-z]+$", var.unit))
    error_message = "use lower-case letters"
  }
}
