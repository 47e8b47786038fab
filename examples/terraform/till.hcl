# The job of main.tf.
variable "replicas" {
  type    = number
  default = 1
}

job "till" {
  group "till" {
    count = var.replicas
    task "till" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
    }
  }
}
