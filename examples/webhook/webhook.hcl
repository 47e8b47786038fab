# Sends jobs to the program in main.go. Remove it with: berth delete admission_webhook owners
variable "url" { default = "http://127.0.0.1:7470/admit" }

admission_webhook "owners" {
  url             = var.url
  timeout         = "5s"
  on_failure      = "deny"
  skip_namespaces = ["platform"]
}
