package backup

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// backupGrace is how long a scheduled backup may take.
const backupGrace = time.Hour

func (a *Service) health() feature.HealthSource {
	return feature.HealthSource{Find: func(_ context.Context, r *feature.Report) {
		addTargets(r)
		addDestinations(r)
		for v := range volumerules.Live(r.View, "") {
			if v.GetSpec() != nil {
				p := feature.Problem{Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), NextStep: feature.Command("volume status", v.GetNamespace(), v.GetName())}
				addBackup(r, p, volumes.BackupDue(v), v.GetState().GetBackupError())
			}
		}
		for key, stored := range a.vmBackups.byJob.Range {
			job := key.(controller.Key)
			for name, b := range stored.(map[string]vmBackup) {
				p := feature.Problem{Kind: "vm", Namespace: job.Namespace, Name: job.Name, NextStep: feature.Command("vm status", job.Namespace, job.Name)}
				if !r.View.Job(job.Namespace, job.Name).OwnedByVM() {
					p.Name, p.NextStep = strings.TrimPrefix(name, job.Namespace+"/"), "berth backup list -n "+job.Namespace
				}
				addBackup(r, p, b.due, a.latest.faultOf(name))
			}
		}
	}}
}

// addTargets reports missing credentials. A target without backups is ready although it lacks them.
func addTargets(r *feature.Report) {
	for target := range r.View.Resources(storagekind.BackupTarget.Name, "") {
		for _, v := range resource.VariablesOf(target) {
			if target.Ready() && r.View.Variable(v.Namespace, v.Name) == nil {
				p := feature.About(target, "credentials", "has no credentials", "variable "+v.Namespace+"/"+v.Name+" does not exist")
				p.NextStep, p.Settling = feature.Command("var put", v.Namespace, v.Name+" KEY=VALUE..."), r.Changing(target)
				r.Add(p)
			}
		}
	}
}

// addBackup reports a scheduled backup that has failed or is late.
func addBackup(r *feature.Report, p feature.Problem, due time.Time, fault string) {
	if due.IsZero() || fault == "" && r.Now.Before(due) {
		return
	}
	p.Check, p.Summary, p.Cause = "backup", "has a failed backup", cmp.Or(fault, "the backup is still running, or cannot start")
	if !r.Within(due, backupGrace) {
		p.Summary, p.Since, p.Critical = "has been due for a backup for "+feature.Period(r.Now.Sub(due)), due, !r.Within(due, 24*time.Hour)
	} else {
		p.Settling = fault == ""
	}
	r.Add(p)
}

// faultOf returns why a VM's last backup has failed, or "".
func (l *latestBackups) faultOf(vm string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byVM[vm].fault
}
