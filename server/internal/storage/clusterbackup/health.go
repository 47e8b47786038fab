package clusterbackup

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/server/internal/core/feature"
)

// backupGrace is how long a scheduled backup may take.
const backupGrace = 2 * time.Hour

// health adds to the readiness of the resource, which shows a failed backup.
var health = feature.HealthSource{Find: func(_ context.Context, r *feature.Report) {
	res, status := storagekind.ClusterBackupOf(r.View)
	if warning := storagekind.ClusterBackupWarning(res); warning != "" {
		r.Add(feature.About(res, "passphrase", "has a readable passphrase", warning))
	}
	if due := status.GetDueTime(); due != nil && res.Ready() && !r.Within(due.AsTime(), backupGrace) {
		p := feature.About(res, "late", "has been due for "+feature.Period(r.Now.Sub(due.AsTime())), "the backup is still running, or cannot start")
		p.Since = due.AsTime()
		r.Add(p)
	}
}}
