package agenttest

import "github.com/berthd/berth/agent/internal/storage/backup"

// BackupKeeper creates and reads VM backups as an agent does. The tests of VM drivers use it.
type BackupKeeper = backup.Keeper
