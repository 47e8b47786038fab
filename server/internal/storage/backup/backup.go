// Package backup is the server's feature for the backups and exports of VMs, and the schedules of all backups of data.
package backup

import (
	"cmp"
	"context"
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

	volumes *volumes.Manager
	images  *image.Service
	cluster *clusterbackup.Service
	latest  latestBackups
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
		Loops:       map[string]func(context.Context){"backups": a.RunBackups, "backup-expiry": a.runExpiry},
		Kinds:       map[string]feature.KindRules{storagekind.BackupTarget.Name: {Admit: AdmitTarget, Resolve: a.warnAboutTarget}},
		LeaderMetrics: func(view *state.View, mayRead func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{a.collector(view, mayRead)}
		},
	}
}

// Deadlines lists the scheduled backups. Only the leader knows those of VMs.
func (a *Service) Deadlines(view *state.View) (all []upgradecheck.Deadline) {
	for s := range a.inventory(view).all() {
		if !s.due.IsZero() && !s.unknown {
			all = append(all, upgradecheck.Deadline{Subject: s.kind + " " + s.namespace + "/" + s.name, Time: s.due, Remedy: "see " + s.status()})
		}
	}
	slices.SortFunc(all, func(x, y upgradecheck.Deadline) int { return cmp.Compare(x.Subject, y.Subject) })
	return all
}
