# Gives usage reports a cost. Apply it with berth apply -f prices.hcl, then run:
#
#   berth usage -month 2026-11 -by project -csv

prices "default" {
  currency          = "EUR"
  cpu_hour          = 0.02
  memory_gib_hour   = 0.003
  gpu_hour          = 2
  storage_gib_month = 0.05
  address_hour      = 0.004
}
