// Package clusterbackup is the server's feature for backups of the cluster itself: its state, its keys
// and its image store. The leader creates them as the cluster_backup resource specifies. The target is
// the durable record of what exists, so a new leader or a restored cluster continues the schedule.
package clusterbackup

import (
	"cmp"
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/storage/backup/cluster"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

// maxRetryDelay limits the delay after a failed backup.
const maxRetryDelay = 5 * time.Minute

// Config provides the content of a backup.
type Config struct {
	// SaveState writes a snapshot file.
	SaveState func(context.Context, io.Writer) error
	// Keys returns the server's key file, or nil if the cluster is not secured.
	Keys func() ([]byte, error)
	// Images is nil if the server has no data directory.
	Images *imagestore.Keeper
	// Development is set for the server of agent -dev.
	Development bool
}

// Service is the feature.
type Service struct {
	*feature.Host
	Config
	// busy has capacity 1, and is held while the backups are being changed.
	busy chan struct{}
	// status is the result of the last attempt under the spec with this revision, which the resource may
	// not show yet. busy guards both.
	status       *berthv1.ClusterBackupStatus
	specRevision uint64
	// failed is set while the last attempt to create a backup has failed, even one that was not due. busy guards it.
	failed bool
	// provisioning is held during provision.
	provisioning sync.Mutex
	// changed asks the controller to update the status.
	changed chan struct{}
}

// New returns the feature, and starts nothing.
func New(h *feature.Host, c Config) *Service {
	return &Service{Host: h, Config: c, busy: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

// Feature declares the feature.
func (s *Service) Feature() feature.Feature {
	return feature.Feature{
		Health: feature.HealthSource{Find: s.findProblems},

		Loops: map[string]func(context.Context){"cluster-backup": s.run},
		Kinds: map[string]feature.KindRules{storagekind.ClusterBackup.Name: {Authorize: s.authorize}},
	}
}

func (s *Service) run(ctx context.Context) {
	kind := storagekind.ClusterBackup
	c := controllers.ForKind[*berthv1.ClusterBackupPolicy]{Kind: kind, Name: kind.Controllers[0], Apply: s.apply}.Controller(s.Leader())
	c.MaxBackoff = maxRetryDelay
	reconcile := c.Reconcile
	c.Reconcile = func(ctx context.Context, key controller.Key) (time.Duration, error) {
		poll, err := s.provision(ctx)
		if err != nil {
			return 0, err
		}
		again, err := reconcile(ctx, key)
		return min(cmp.Or(again, poll), cmp.Or(poll, again)), err
	}
	c.Sources = append(c.Sources, s.settingsSource(), func(ctx context.Context, add func(controller.Key)) {
		for {
			select {
			case <-s.changed:
				add(controller.Key{Name: kind.FixedName})
			case <-ctx.Done():
				return
			}
		}
	})
	c.Run(ctx)
}

// List returns the backups of all clusters at the target.
func (s *Service) List(ctx context.Context) ([]*berthv1.ClusterBackup, error) {
	t, err := s.open(s.Store.View())
	if err != nil {
		return nil, err
	}
	return t.List(ctx)
}

// Stored lists the cluster backups if they are at this target.
func (s *Service) Stored(ctx context.Context, target string) (stored []*berthv1.StoredBackup, err error) {
	r, _ := storagekind.ClusterBackupOf(s.Store.View())
	if r == nil || target != storagekind.ClusterBackup.Spec(r).GetTarget() {
		return nil, nil
	}
	all, err := s.List(ctx)
	for _, b := range all {
		stored = append(stored, &berthv1.StoredBackup{
			Target: target, Kind: "cluster", Name: r.GetName(), SourceId: b.GetClusterId(), Id: b.GetId(), CreateTime: b.GetTime(),
			SizeMib: bytesize.CeilMiB(b.GetSize()), Damaged: b.GetDamaged(),
		})
	}
	return stored, err
}

// BackUp creates a backup outside the schedule.
func (s *Service) BackUp(ctx context.Context) (*berthv1.ClusterBackup, error) {
	defer func() {
		wake.Signal(s.changed)
	}()
	status, err := s.sync(ctx, true)
	return status.GetLastBackup(), err
}

// target is the place of the backups, with the policy that selects it.
type target struct {
	*cluster.Store
	policy     *berthv1.ClusterBackupPolicy
	spec       *berthv1.BackupTarget
	passphrase string
	// replaces is the generated passphrase, until a backup has been made with the admin's own.
	replaces string
}

func (s *Service) open(view *state.View) (t *target, err error) {
	r, _ := storagekind.ClusterBackupOf(view)
	if r == nil {
		return nil, problem.New(problem.NotFound, "", "the cluster has no cluster_backup resource").
			WithRemedy("declare one with berth apply, or save a file with berth operator snapshot save")
	}
	t = &target{policy: storagekind.ClusterBackup.Spec(r)}
	if t.spec = storagekind.BackupTarget.Spec(view.Resource(storagekind.BackupTarget.Ref("", t.policy.GetTarget()))); t.spec == nil {
		return nil, problem.New(problem.NotFound, "target", "backup target %q was deleted", t.policy.GetTarget()).WithRemedy("declare a backup_target with berth apply")
	}
	ofTarget, err := s.items(view, t.spec.GetCredentials())
	if err != nil {
		return nil, err
	}
	if t.passphrase, t.replaces, err = s.passphrase(view, t.policy); err != nil {
		return nil, err
	}
	if t.passphrase == strings.TrimRight(ofTarget["password"], "\r\n") {
		return nil, problem.New(problem.Invalid, "credentials", "the passphrase is also the password of the target, so nodes could read the server keys").
			WithRemedy("choose another passphrase")
	}
	t.Store, err = cluster.Open(t.spec, ofTarget, t.passphrase)
	return t, err
}

// items returns the items of the variable "NAMESPACE/NAME".
func (s *Service) items(view *state.View, variable string) (map[string]string, error) {
	namespace, name, _ := strings.Cut(variable, "/")
	v, err := s.Keyring.Decrypt(view, view.Variable(namespace, name))
	if v == nil && err == nil {
		err = problem.New(problem.Conflict, "credentials", "variable %s does not exist", variable).WithRemedy("create it with berth var put -namespace %s %s", namespace, name)
	}
	return v.GetItems(), err
}
