pack "postgresql" {
  version     = "1.2.0"
  description = "PostgreSQL 15 or 17 with automatic failover, a connection pooler, scheduled backups and point-in-time restore"
  category    = "Databases"
  immutable   = ["database", "user", "pool", "port", "locale"]
  include     = ["network", "store", "tls"]

  image {
    release = var.version == 15 ? "" : "trixie"
    packages = concat(
      ["postgresql-${var.version}", "patroni", "etcd-server", "python3-etcd", "python3-cryptography", "curl", "zstd"],
      var.pooler != "off" ? ["pgbouncer"] : [], var.metrics ? ["prometheus-postgres-exporter"] : [], var.packages,
    )
  }
  network {
    name  = var.network
    allow = var.allow_from
    ports = [for name in concat(["sql"], keys(local.sidecars)) : local.ports[name]]
  }
  store {
    archive        = "backups"
    restore_from   = var.restore_from
    restore_backup = var.restore_backup
    format         = local.format
    export         = "export"
    certificate    = var.tls_certificate
    refuse_revert  = var.backups ? "the member would replay the archived WAL, which undoes the revert; restore to a point in time with restore_time instead" : ""
  }

  port "sql" { prefer = 5432 }
  port "patroni" { prefer = 8008 }
  port "etcd" { prefer = 12379 }
  port "peer" { prefer = 12380 }
  port "archive" { prefer = 8432 }
  dynamic "port" {
    for_each = local.sidecars
    content {
      name   = port.key
      prefer = port.value
    }
  }

  secret "password" {
    description = "Password of the application's user"
    apply       = "apply-password"
  }
  secret "superuser" {
    description = "Password of the user postgres"
    apply       = "apply-superuser"
  }
  secret "cluster" { description = "Seed of the members' certificate authority and replication passwords" }
  dynamic "secret" {
    when = var.metrics
    content {
      name        = "metrics"
      description = "Password of the exporter's user"
    }
  }

  action "status" {
    description = "Show the members' roles and replication lag"
    job         = pack.name
    task        = "postgres"
    service     = pack.name
    command     = ["python3", "/local/admin.py", "status"]
  }
  action "switchover" {
    description = "Make a replica the primary"
    job         = pack.name
    task        = "postgres"
    service     = "${pack.name}-rw"
    command     = ["python3", "/local/admin.py", "switchover"]
    parameter "to" {
      description = "Member, such as m1. Default: the synchronous or most advanced replica"
      default     = ""
      pattern     = "(m[0-2])?"
    }
  }
  action "restart-pending" {
    description = "Restart the members that have not applied a changed parameter"
    job         = pack.name
    task        = "postgres"
    all         = true
    command     = ["python3", "/local/admin.py", "restart-pending"]
  }
  action "reinit" {
    description = "Replace the data of the replica -member INDEX with a copy of the primary's"
    job         = pack.name
    task        = "postgres"
    service     = "${pack.name}-rw" # without -member, it runs on the primary, which refuses it
    command     = ["python3", "/local/admin.py", "reinit"]
    confirm     = "This deletes the replica's data."
  }
  action "export" {
    description = "Dump all databases for another major version (runs when an upgrade changes version)"
    job         = pack.name
    task        = "postgres"
    service     = "${pack.name}-rw"
    command     = ["python3", "/local/export.py"]
    timeout     = "72h"
    parameter "format" { pattern = "[0-9]{1,2}" }
  }
  dynamic "action" {
    when = local.format > 0
    content {
      name        = "delete-old-version"
      description = "Delete the data that a major upgrade has kept for a rollback"
      job         = pack.name
      task        = "postgres"
      all         = true
      command     = ["python3", "/local/admin.py", "delete-old-version"]
      confirm     = "The major upgrade can then no longer be rolled back."
    }
  }
  action "ca" {
    description = "Print the CA certificate for sslmode=verify-full, unless tls_certificate is set"
    job         = pack.name
    task        = "postgres"
    service     = pack.name
    command     = ["cat", "/run/postgresql/ca.pem"]
  }
  dynamic "action" {
    for_each = ["password", "superuser"]
    content {
      name        = "apply-${action.value}"
      description = "Set the secret ${action.value} in the database (runs when an upgrade supplies it)"
      job         = pack.name
      task        = "postgres"
      service     = "${pack.name}-rw"
      command     = ["sh", "-c", "sh /local/store.sh is $0 && python3 /local/passwords.py force $0", action.value]
      timeout     = "5m"
    }
  }
  dynamic "action" {
    when = var.replicas == 1
    content {
      name        = "shrink"
      description = "Hand everything to m0 if there are other members (runs before each upgrade)"
      job         = pack.name
      task        = "etcd"
      command     = ["python3", "/local/shrink.py"]
      on          = ["before-upgrade"]
    }
  }
  dynamic "action" {
    when     = var.backups
    for_each = { backup = "Create a base backup", backups = "List the base backups" }
    content {
      name        = action.key
      description = action.value
      job         = "${pack.name}-archive"
      command     = ["python3", "/local/admin.py", action.key]
      timeout     = "24h"
    }
  }

  notes = <<-END
    Connect to ${pack.name}-rw.${local.domain}:${local.ports.sql} as the user ${var.user}, database ${var.database}.
    The password is in the variable ${pack.name}/password: berth var get -n ${pack.namespace} -key value ${pack.name}/password
    Outside the cluster, connect through a load balancer that routes to the service ${pack.name}-rw.
  END
}
