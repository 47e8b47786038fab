# The demo's container: examples/hello in an image with no other files.
variable "image" { type = string }

job "hello" {
  group "hello" {
    network {
      mode = "host"
      port "http" {}
    }

    task "server" {
      driver = "container"
      config {
        image   = var.image
        command = "/hello"
      }
    }
  }
}
