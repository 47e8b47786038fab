package storage

import (
	"cmp"
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FormatBackupSchedule describes the policy that applies to a VM or a volume, and its origin. policy may be nil.
func FormatBackupSchedule(policy *berthv1.BackupPolicy, origin string) string {
	from := map[string]string{"project": " (the project's policy)", "vm": " (with its VM)"}[origin]
	switch {
	case policy.GetSchedule() != "":
		return fmt.Sprintf("%s (UTC), to target %s%s", policy.GetSchedule(), cmp.Or(policy.GetTarget(), "default"), from)
	case origin == "" || origin == "vm" && policy == nil:
		return "no scheduled backups"
	}
	return "backups only on demand" + from
}
