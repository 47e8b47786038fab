variable "name" {}

load_balancer {
  name     = var.name
  replicas = 1
  listener "tcp" {
    port     = 9000
    protocol = "tcp"
    route { service = var.name }
  }
}
