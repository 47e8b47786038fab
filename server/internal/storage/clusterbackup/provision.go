package clusterbackup

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

const (
	// provisionLevel is the feature level of provisional resources.
	provisionLevel = 5
	// levelPoll is how often a cluster that is being upgraded is checked for that level.
	levelPoll = time.Minute
)

// Disposable reports whether the cluster is not meant to outlive its server's process.
func (s *Service) Disposable() bool { return s.Development || s.Images == nil }

// awaitsTarget reports whether the cluster has yet to get its first backup target.
func (s *Service) awaitsTarget(view *state.View) bool {
	return s.Images != nil && view.Variable("default", generatedVariable) == nil
}

// provision sets up the cluster's backup when the first target without namespaces appears, because any other may
// belong to a tenant. It does so only once, so a deletion lasts.
// Until an admin writes the resource, it moves to another target when its own is deleted.
func (s *Service) provision(ctx context.Context) (again time.Duration, err error) {
	s.provisioning.Lock()
	defer s.provisioning.Unlock()
	view := s.Store.View()
	r, _ := storagekind.ClusterBackupOf(view)
	first, policy := projectpolicy.FirstOpenTarget(view), storagekind.ClusterBackup.Spec(r)
	switch orphaned := r.GetProvisional() && r.GetDeleteTime() == nil && view.Resource(storagekind.BackupTarget.Ref("", policy.GetTarget())) == nil; {
	case first == "" || !s.awaitsTarget(view) && !orphaned:
		return 0, nil
	case view.FeatureLevel() < provisionLevel:
		return levelPoll, nil
	case r == nil || orphaned:
		err = s.declare(ctx, r, first)
	}
	if err != nil || !s.awaitsTarget(view) {
		return 0, err
	}
	items := map[string]string{}
	if !hasOwnPassphrase(view, policy) {
		items[itemPassphrase] = rand.Text()
	}
	return 0, s.setGenerated(ctx, view, items)
}

// declare writes a provisional resource with the default settings. stored may be nil.
func (s *Service) declare(ctx context.Context, stored *berthv1.Resource, target string) error {
	kind, policy := storagekind.ClusterBackup, &berthv1.ClusterBackupPolicy{Target: target}
	jobspec.ApplyDefaults(policy)
	change := &berthv1.ResourceChanged{
		Ref: kind.Ref("", kind.FixedName), Check: true, CheckRevision: stored.GetSpecRevision(),
		Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(policy), Finalizers: kind.Controllers, Provisional: true}},
	}
	err := controllers.Commit(ctx, s.Proposer, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: change} })
	if problem.Is(err, problem.Conflict) { // an admin was faster
		return nil
	}
	return err
}

// settingsSource adds the resource when a backup target or the admin's passphrase changes.
func (s *Service) settingsSource() controller.Source[controller.Key] {
	key := controller.Key{Name: storagekind.ClusterBackup.FixedName}
	return controllers.Feed[controller.Key]{
		Store: s.Store, Tables: []state.Table{state.TableResources, state.TableVariables},
		All: func(_ *state.View, add func(controller.Key)) { add(key) },
		Changed: func(c *state.Change, add func(controller.Key)) {
			before, _ := c.Before().(*berthv1.Resource)
			after, _ := c.Item().(*berthv1.Resource)
			isTarget := cmp.Or(after, before).GetKind() == storagekind.BackupTarget.Name
			if isTarget && before.GetSpecRevision() != after.GetSpecRevision() || c.Table == state.TableVariables && c.Key() == storagekind.ClusterPassphrase {
				add(key)
			}
		},
	}.Run
}

// Announce tells the caller who declares the first backup target what follows from that.
func (s *Service) Announce(w *feature.Write) {
	if w.Stored != nil || !s.awaitsTarget(w.View) || projectpolicy.FirstOpenTarget(w.View) != "" {
		return
	}
	target := storagekind.BackupTarget.Spec(w.Next)
	if len(target.GetNamespaces()) > 0 {
		if projectpolicy.FirstTarget(w.View, "") == "" {
			w.Warn("this target is limited to some namespaces, so the cluster's own state is not backed up to it. No backup can be restored unless you keep these outside the cluster: "+
				"the location, and the items of variable %s", target.GetCredentials())
		}
		return
	}
	passphrase := "the passphrase that an admin gets from berth operator snapshot passphrase"
	if hasOwnPassphrase(w.View, nil) {
		passphrase = "the passphrase in " + storagekind.ClusterPassphrase
	}
	w.Warn("this is the first backup target for all namespaces, so projects and the cluster's own state get nightly backups. No backup can be restored unless you keep these outside the cluster: "+
		"the location, the items of variable %s, and %s", target.GetCredentials(), passphrase)
}
