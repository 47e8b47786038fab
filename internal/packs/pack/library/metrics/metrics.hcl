locals {
  metrics_templates = { "metrics.sh" = { data = file("files/berth/metrics.sh"), perms = "0644", change_mode = "none" } }
}
