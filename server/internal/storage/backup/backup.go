// Package backup is the server's feature for the backups and exports of VMs, and their schedules.
package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
	"github.com/berthd/berth/server/internal/image"
	"github.com/berthd/berth/server/internal/storage/clusterbackup"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// Service is the backup feature.
type Service struct {
	*feature.Host
	// RestoredSettings returns a VM with the settings that a restore gives it. It must be set before the service is used.
	RestoredSettings func(context.Context, *volumerules.VM, *berthv1.Backup) (*volumerules.VM, error)

	volumes   *volumes.Manager
	images    *image.Service
	cluster   *clusterbackup.Service
	vmBackups vmBackups
	latest    latestBackups
}

// New returns the feature, and starts nothing.
func New(h *feature.Host, volumes *volumes.Manager, images *image.Service, cluster *clusterbackup.Service) *Service {
	return &Service{Host: h, volumes: volumes, images: images, cluster: cluster}
}

// Feature declares the feature.
func (a *Service) Feature() feature.Feature {
	return feature.Feature{
		Health: a.health(),

		Permissions: permissions,
		Register:    func(r grpc.ServiceRegistrar) { berthv1.RegisterBackupServiceServer(r, backupService{a: a}) },
		Loops:       map[string]func(context.Context){"vm-backups": a.RunBackups},
		Kinds:       map[string]feature.KindRules{storagekind.BackupTarget.Name: {Admit: AdmitTarget, Resolve: warnOfSharedDisks}},
		LeaderMetrics: func(_ *state.View, mayRead func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{a.vmBackups.collector(mayRead)}
		},
	}
}

// Deadlines lists the scheduled backups. Only the leader knows those of VMs.
func (a *Service) Deadlines(view *state.View) (all []upgradecheck.Deadline) {
	for v := range volumerules.Live(view, "") {
		if due := volumes.BackupDue(v); v.GetSpec() != nil && !due.IsZero() {
			all = append(all, upgradecheck.Deadline{
				Subject: "volume " + v.GetNamespace() + "/" + v.GetName(), Time: due,
				Remedy: fmt.Sprintf("see berth volume status -n %s %s", v.GetNamespace(), v.GetName()),
			})
		}
	}
	for _, stored := range a.vmBackups.byJob.Range {
		vms, _ := stored.(map[string]vmBackup)
		for name, b := range vms {
			if !b.due.IsZero() {
				all = append(all, upgradecheck.Deadline{Subject: "VM " + name, Remedy: "the leader's log names the cause", Time: b.due})
			}
		}
	}
	slices.SortFunc(all, func(x, y upgradecheck.Deadline) int { return cmp.Compare(x.Subject, y.Subject) })
	return all
}
