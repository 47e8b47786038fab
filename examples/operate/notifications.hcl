# Tells the operators about every problem, pages them for critical ones, and lets an outside service notice the
# loss of the whole cluster. Apply it in a namespace that only operators can write to. First store the secrets:
#
#   berth var put alerts/smtp username=berth password=...
#   berth var put alerts/chat url=https://hooks.example.com/services/...
#   berth var put alerts/heartbeat url=https://ping.example.com/...

notification "ops" {
  type        = "mail"
  scope       = "cluster"
  credentials = "alerts/smtp"
  mail {
    server = "smtp.example.com:587"
    from   = "berth@example.com"
    to     = ["ops@example.com"]
  }
}

notification "on-call" {
  type        = "chat"
  scope       = "cluster"
  credentials = "alerts/chat"
  severity    = "critical"
  job_events  = ["failed"]
  jobs        = ["nightly-*"]
}

notification "alive" {
  type        = "heartbeat"
  credentials = "alerts/heartbeat"
}

# Hosts are patched on Saturday nights.
silence "patching" {
  scope     = "cluster"
  match     = ["node/*", "server/*"]
  schedule  = "0 22 * * 6"
  duration  = "4h"
  time_zone = "Europe/Berlin"
}
