// Package features is the list of a server's features. It creates them and connects those that use
// each other. Nothing registers itself, so this package shows every dependency between features.
package features

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/fleet"
	"github.com/berthd/berth/server/internal/fleet/power"
	"github.com/berthd/berth/server/internal/fleet/rebalancer"
	"github.com/berthd/berth/server/internal/health"
	"github.com/berthd/berth/server/internal/history"
	"github.com/berthd/berth/server/internal/image"
	"github.com/berthd/berth/server/internal/metal"
	"github.com/berthd/berth/server/internal/network"
	"github.com/berthd/berth/server/internal/network/northbound"
	"github.com/berthd/berth/server/internal/network/ovndb"
	"github.com/berthd/berth/server/internal/packs"
	"github.com/berthd/berth/server/internal/security/egresspolicy"
	"github.com/berthd/berth/server/internal/security/people"
	"github.com/berthd/berth/server/internal/security/project"
	"github.com/berthd/berth/server/internal/security/restored"
	"github.com/berthd/berth/server/internal/storage"
	"github.com/berthd/berth/server/internal/storage/backup"
	"github.com/berthd/berth/server/internal/storage/ceph"
	"github.com/berthd/berth/server/internal/storage/clusterbackup"
	"github.com/berthd/berth/server/internal/storage/replication"
	"github.com/berthd/berth/server/internal/storage/volumes"
	"github.com/berthd/berth/server/internal/traffic"
	"github.com/berthd/berth/server/internal/vm"
	"github.com/berthd/berth/server/internal/workload"
	"github.com/berthd/berth/server/internal/workload/runas"
	"github.com/berthd/berth/server/internal/workload/slurm"
)

// Config holds the components that features share with the rest of the server.
type Config struct {
	ClusterBackup clusterbackup.Config
	History       history.Config
	Images        image.Config
	People        people.Config
	Traffic       traffic.Config
	Cluster       berthv1.ClusterServiceServer
	OnDemandOVN   func() error
	// Health finds the problems of the servers themselves.
	Health feature.HealthSource
	Leader
}

// Leader holds what only the leader's loops use. It may be empty if they never run.
type Leader struct {
	OVN *ovndb.Service
	// Plan returns the plan loop of the current term.
	Plan func() rebalancer.Loop
	// SetPastUse passes past use to that loop.
	SetPastUse func(context.Context, *queuepolicy.PastUse) error
	// Commit proposes an entry without going through the plan loop.
	Commit func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
}

// Set holds a server's features. The named ones are also called by the core services.
type Set struct {
	All []feature.Feature

	Backup        *backup.Service
	ClusterBackup *clusterbackup.Service
	Fleet         *fleet.Service
	History       *history.Service
	Image         *image.Service
	OnDemandOVN   network.OnDemand
	People        *people.Service
	Storage       *storage.Service
	Workload      *workload.Service
}

// New creates the features, and starts nothing.
func New(h *feature.Host, c Config) *Set {
	machines := metal.NewService(h, c.Cluster)
	s := &Set{Fleet: fleet.New(h, machines.Controller, c.Plan), Image: image.New(h, c.Images), Storage: storage.New(h), Workload: workload.New(h)}
	s.People, s.History = people.New(h, c.People), history.New(h, c.History)
	hostStorage := ceph.New(h)
	s.Fleet.StorageRisk, s.Fleet.Checks.Volumes = hostStorage.StopRisk, s.Storage.Volumes
	s.Fleet.Capacity.Sources, s.Fleet.Capacity.Sample = Losses, vm.Sample
	s.Fleet.Margin.Pending = vm.Pending
	hostPower := &power.Service{Host: h, Machines: machines, Gateways: northbound.GatewayNodes, Capacity: s.Fleet.Capacity}
	settings := vm.Settings{Host: h}
	s.Storage.Settings, s.Storage.Volumes.Redefine = settings, settings.Redefine
	s.Storage.RecoverVM = vm.Bin{Host: h}.Recover
	s.OnDemandOVN = network.OnDemand{Host: h, Check: c.OnDemandOVN}
	s.ClusterBackup = clusterbackup.New(h, c.ClusterBackup)
	s.Backup = backup.New(h, s.Storage.Volumes, s.Image, s.ClusterBackup)
	s.Backup.RestoredSettings, s.Storage.NewestBackup = settings.Restore, s.Backup.Newest
	c.Traffic.Commit, c.Traffic.Trace = c.Commit, northbound.Trace
	checkBackupTarget := func(namespace, name string) error {
		_, _, err := s.Storage.Volumes.Target(h.Store.View(), namespace, name)
		return err
	}
	s.All = []feature.Feature{
		s.People.Feature(), project.Feature(h), egresspolicy.Feature(h), restored.Feature(h),
		s.Workload.Feature(), runas.Feature(h), slurm.Feature(h, s.History.SlurmJobs),
		network.Feature(h, c.OVN),
		traffic.Feature(h, c.Traffic),
		s.Image.Feature(),
		s.Storage.Feature(),
		hostStorage.Feature(),
		newReplication(h, s.Storage.Volumes, c.Traffic).Feature(),
		s.Backup.Feature(),
		s.ClusterBackup.Feature(),
		s.Fleet.Feature(), s.History.Feature(),
		s.History.PastUseFeature(c.SetPastUse),
		machines.Feature(), hostPower.Feature(),
		packs.Feature(h, packs.Config{OpenImage: s.Image.OpenStored, CheckSource: s.Image.CheckPackSource, CheckBackupTarget: checkBackupTarget}),
		vm.Feature(h, s.vmConfig(h, checkBackupTarget)),
	}
	s.All = append(s.All, health.Feature(h, s.All, c.Health))
	return s
}

// vmConfig connects VMs to their volumes and backups.
func (s *Set) vmConfig(h *feature.Host, checkBackupTarget func(namespace, name string) error) vm.Config {
	return vm.Config{
		ChangeVolume: func(ctx context.Context, v *berthv1.Volume, spec *berthv1.VolumeSpec, dryRun bool) error {
			_, err := s.Storage.Volumes.Update(ctx, v, volumes.Change{Spec: spec, Previous: v.GetSpec(), DryRun: dryRun, Migrate: h.Core.Migrate})
			return err
		},
		RecycleVolume: func(ctx context.Context, v *berthv1.Volume, force bool) error {
			_, err := s.Storage.Volumes.Delete(ctx, v, false, force)
			return err
		},
		PurgeVolume: func(ctx context.Context, v *berthv1.Volume) error {
			_, err := s.Storage.Volumes.Delete(ctx, v, true, false)
			return err
		},
		AwaitPool:         s.Storage.Volumes.AwaitPool,
		DirectUpload:      s.Storage.Volumes.DirectUpload,
		RelayUpload:       s.Storage.Volumes.RelayUpload,
		CreationError:     s.Storage.Volumes.CreationError,
		Snapshot:          s.Storage.SnapshotForClone,
		FindBackup:        s.Backup.Find,
		RestoreProgress:   s.Storage.Volumes.WithProgress,
		AbandonRestores:   s.Storage.Volumes.AbandonRestores,
		RestoreSpec:       s.Backup.DiskSpec,
		CheckBackupTarget: checkBackupTarget,
		LastBackup:        s.Backup.Newest,
	}
}

// newReplication connects replication to the link between peers.
func newReplication(h *feature.Host, v *volumes.Manager, c traffic.Config) *replication.Service {
	s := replication.New(h, replication.Config{Volumes: v, VMs: vm.Replicas{Host: h}, Call: c.Peering.Call})
	if c.Peering != nil {
		c.Peering.Handle(s.Answer)
	}
	return s
}

// Loops returns the leader loops of all features by name.
func (s *Set) Loops() map[string]func(context.Context) {
	all := map[string]func(context.Context){}
	for _, f := range s.All {
		maps.Copy(all, f.Loops)
	}
	return all
}

// Kind returns the rules that a feature has for a kind of resource. They may be empty. One further feature may add Resolve.
func (s *Set) Kind(name string) (rules feature.KindRules) {
	found := false
	for _, f := range s.All {
		switch more, ok := f.Kinds[name]; {
		case ok && !found:
			rules, found = more, true
		case ok && rules.Resolve == nil:
			rules.Resolve = more.Resolve
		}
	}
	return rules
}

// Permissions returns the core's and the features' rules.
func (s *Set) Permissions(core permit.Rules) permit.Rules {
	tables := []permit.Rules{core}
	for _, f := range s.All {
		tables = append(tables, f.Permissions)
	}
	return permit.Join(tables...)
}

// Admission returns the core's and the features' steps in the order in which they run.
func (s *Set) Admission(core ...feature.Step) []feature.Step {
	for _, f := range s.All {
		core = append(core, f.Admission...)
	}
	slices.SortStableFunc(core, func(a, b feature.Step) int { return cmp.Compare(a.Phase, b.Phase) })
	return core
}
