variable "version" {
  type        = number
  description = "Major version of PostgreSQL. An upgrade to a higher one dumps and imports the databases, and can be rolled back"
  default     = 15
  options     = [15, 17]
}

variable "replicas" {
  type        = number
  description = "Number of members, each on its own node. Members after the third only serve reads"
  default     = 1
  options     = [1, 3, 4, 5]
}

variable "synchronous" {
  type        = bool
  description = "With several members, acknowledge a commit only when a replica has it"
  default     = true
}

variable "size" {
  type        = string
  description = "Size of each member's volume"
  default     = "5GiB"
}

variable "pool" {
  type        = string
  description = "Storage pool of the volumes. Empty: the default pool, or local with several members"
  default     = ""
}

variable "cpu" {
  type        = string
  description = "CPU of each member"
  default     = "250m"
}

variable "memory" {
  type        = string
  description = "Memory of each member. A quarter is used for shared_buffers"
  default     = "1GiB"
}

variable "port" {
  type        = number
  description = "Port for clients. 0: 5432, or on the nodes' network the first free one from there"
  default     = 0
  validation {
    condition     = var.port == 0 || (var.port >= 1024 && var.port <= 65535)
    error_message = "use 0, or a port from 1024 to 65535"
  }
}

variable "database" {
  type        = string
  description = "Name of the application's database"
  default     = "app"
  validation {
    condition     = can(regex("^[a-z_][a-z0-9_]{0,62}$", var.database)) && !contains(["postgres", "template0", "template1"], var.database)
    error_message = "use up to 63 lower-case letters, digits and underscores, and not the name of a built-in database"
  }
}

variable "user" {
  type        = string
  description = "Name of the user that owns the database"
  default     = "app"
  validation {
    condition     = can(regex("^[a-z_][a-z0-9_]{0,62}$", var.user)) && !can(regex("^(pg_.*|postgres|replicator|rewinder|public|none)$", var.user))
    error_message = "use up to 63 lower-case letters, digits and underscores, and not a reserved name"
  }
}

variable "parameters" {
  type        = map(string)
  description = "PostgreSQL settings, such as { max_connections = 200 }"
  default     = {}
  validation {
    condition     = !contains([for name, value in var.parameters : can(regex("^[a-z_][a-z0-9_.]*$", name)) && !can(regex("[\\r\\n]", value))], false)
    error_message = "use lower-case names, and values of one line"
  }
  validation {
    condition     = !contains([for name in keys(var.parameters) : can(regex("^(listen_addresses|port|cluster_name|data_directory|.*_file|ssl|unix_socket_.*|archive_(mode|command|library)|restore_command|recovery_target.*|recovery_(end_command|min_apply_delay)|archive_cleanup_command|primary_.*|synchronous_standby_names|hot_standby|wal_log_hints)$", name))], true)
    error_message = "the pack manages the settings for addresses, files, TLS keys, archiving, recovery and standby names"
  }
  # Patroni replaces any other value of these settings with its default.
  validation {
    condition = !contains([
      for name, least in { max_connections = 25, max_wal_senders = 3, max_replication_slots = 4, max_locks_per_transaction = 32, max_worker_processes = 2, max_prepared_transactions = 0 } :
      try(tonumber(regex("^(?:0|[1-9][0-9]*)$", lookup(var.parameters, name, "100"))) >= least, false)
    ], false)
    error_message = "use whole numbers of at least: max_connections 25, max_wal_senders 3, max_replication_slots 4, max_locks_per_transaction 32, max_worker_processes 2, max_prepared_transactions 0"
  }
  validation {
    condition = contains([
      for unit, least in { "" = 16, B = 16777216, kB = 16384, MB = 16, GB = 1, TB = 1 } :
      try(tonumber(regex("^([1-9][0-9]*(?:\\.[0-9]+)?) *${unit}$", lookup(var.parameters, "wal_keep_size", "16"))[0]) >= least, false)
    ], true)
    error_message = "wal_keep_size must be at least 16MB"
  }
  validation {
    condition     = try(contains(["replica", "logical", "hot_standby"], lower(lookup(var.parameters, "wal_level", "replica"))), false)
    error_message = "wal_level must be replica or logical"
  }
  validation {
    condition     = can(regex("^(?i:on|off|true|false|yes|no|1|0)$", lookup(var.parameters, "track_commit_timestamp", "off")))
    error_message = "track_commit_timestamp must be on or off"
  }
}

variable "packages" {
  type        = list(string)
  description = "Further Debian packages with extensions, such as [\"postgresql-15-postgis-3\"]"
  default     = []
  validation {
    condition     = length(var.packages) == 0 || var.image == ""
    error_message = "an image of your own must contain the extensions"
  }
  validation {
    condition     = !contains([for name in var.packages : try(regex("^postgresql-(?:[a-z0-9]+-)??([0-9]{2})(?:-|$)", name)[0] == tostring(var.version), true)], false)
    error_message = "use the packages of the major version in the variable version"
  }
}

variable "pooler" {
  type        = string
  description = "Run PgBouncer in each member. A client holds a server connection for its session, or for each transaction"
  default     = "off"
  options     = ["off", "session", "transaction"]
  validation {
    condition     = var.pooler == "off" || !contains([for rule in var.access_rules : can(regex("\\+|[ ,]same(net|role|group)[ ,]", rule))], true)
    error_message = "PgBouncer cannot apply access_rules with +ROLE, samerole or samenet"
  }
}

variable "pooler_size" {
  type        = number
  description = "Server connections that the pooler opens for each pair of user and database"
  default     = 20
  validation {
    condition     = var.pooler_size == 20 || (var.pooler != "off" && var.pooler_size >= 1 && floor(var.pooler_size) == var.pooler_size)
    error_message = "use a whole number from 1, and set pooler"
  }
}

variable "metrics" {
  type        = bool
  description = "Run Prometheus's exporter in each member, as the service NAME-metrics"
  default     = false
}

variable "locale" {
  type        = string
  description = "ICU locale that sorts text, such as de-DE. Empty: by code point. A restored database keeps its own"
  default     = ""
  validation {
    condition     = can(regex("^([a-z]{2,3}(-[A-Za-z0-9]{2,8}){0,3})?$", var.locale))
    error_message = "use a language tag, such as de-DE or sv"
  }
}

variable "access_rules" {
  type        = list(string)
  description = "Lines of pg_hba.conf for clients. The first that matches applies, and other connections are refused"
  default     = ["host all all all scram-sha-256"]
  validation {
    condition     = !contains([for rule in var.access_rules : can(regex("^host(ssl|nossl)?( +[A-Za-z0-9_,+$-]+){2} +(all|samenet|[0-9a-fA-F.:]+/[0-9]{1,3}) +(scram-sha-256|reject)$", rule))], false)
    error_message = "use lines such as \"hostssl DATABASE USER 10.0.0.0/8 scram-sha-256\": host, hostssl or hostnossl, then all or a CIDR, and scram-sha-256 or reject"
  }
}

variable "backups" {
  type        = bool
  description = "Archive the WAL and create base backups, in a separate volume"
  default     = true
}

variable "backup_schedule" {
  type        = string
  description = "When to create base backups, as a cron expression in UTC"
  default     = "0 2 * * *"
}

variable "backup_keep" {
  type        = number
  description = "Number of base backups to keep, with the WAL since the oldest"
  default     = 7
  validation {
    condition     = var.backup_keep >= 1 && var.backup_keep <= 1000 && floor(var.backup_keep) == var.backup_keep
    error_message = "use a whole number from 1 to 1000"
  }
}

variable "backup_size" {
  type        = string
  description = "Size of the backup volume. Empty: the same as size"
  default     = ""
}

variable "backup_target" {
  type        = string
  description = "A backup_target that receives a copy of the backup volume every hour. Empty: that of the project's policy, if any"
  default     = ""
  validation {
    condition     = var.backup_target == "" || var.backups
    error_message = "needs backups = true"
  }
}

variable "restore_from" {
  type        = string
  description = "Installation whose backups are restored if the members have no volumes. It may be this one"
  default     = ""
  validation {
    condition     = var.restore_from == "" || (var.backups && can(regex("^[a-z][a-z0-9-]{0,31}$", var.restore_from)))
    error_message = "use the name of an installation in this namespace, and backups = true"
  }
}

variable "restore_backup" {
  type        = string
  description = "ID of the archive's copy in the backup target, if its volume is missing. Empty: the newest"
  default     = ""
  validation {
    condition     = var.restore_backup == "" || (var.restore_from != "" && can(regex("^[0-9a-f]{8,64}$", var.restore_backup)))
    error_message = "use an ID from berth backup list, and set restore_from"
  }
}

variable "restore_time" {
  type        = string
  description = "Point in time to restore, such as 2026-03-01T14:30:00Z. Empty: the end of the archive"
  default     = ""
  validation {
    condition     = var.restore_time == "" || (var.restore_from != "" && can(formatdate("YYYY", var.restore_time)))
    error_message = "use a time in RFC 3339 with its zone, such as 2026-03-01T14:30:00Z, and set restore_from"
  }
}

locals {
  domain = "${pack.namespace}.berth"
  ports  = merge(pack.ports, var.port == 0 ? {} : { sql = var.port })

  format = var.version == 15 ? 0 : var.version
  # The optional tasks, with their preferred ports.
  sidecars = merge(var.pooler != "off" ? { pooler = 6432 } : {}, var.metrics ? { metrics = 9187 } : {})

  # jsonencode escapes "<", so no value can contain the templates' delimiter.
  settings = {
    name   = pack.name
    ports  = local.ports
    format = local.format
  }
  member_settings = merge(local.settings, {
    version      = var.version
    replicas     = var.replicas
    synchronous  = var.synchronous && var.replicas > 1
    database     = var.database
    user         = var.user
    parameters   = var.parameters
    backups      = var.backups
    restore      = var.restore_from != ""
    restore_time = var.restore_time
    locale       = var.locale
    access_rules = var.access_rules
    metrics      = var.metrics
    pooler       = var.pooler
    pooler_size  = var.pooler_size
  })
  # Another installation's backups are mounted at /source.
  foreign_source = var.restore_from != "" && var.restore_from != pack.name
}
