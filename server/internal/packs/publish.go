package packs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/packs/packref"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Limits of the versions in one scope: those that can be installed, and all including the withdrawn ones.
const (
	maxLiveReleases = 100
	maxReleases     = 2000
)

// catalogueService publishes and withdraws packs.
type catalogueService struct {
	berthv1.UnimplementedCatalogueServiceServer
	a       *feature.Host
	manager *Manager
}

func lint(q *berthv1.PublishPackRequest) (*berthv1.PackInfo, error) {
	p, err := pack.New(q.GetFiles())
	if err != nil {
		return nil, err
	}
	if _, err := p.Lint(pack.Input{}); err != nil {
		return nil, err
	}
	r, err := p.Describe(pack.Input{})
	if err != nil {
		return nil, err
	}
	return r.Info, nil
}

// store returns the store that a request changes, if the caller may do so.
func (s catalogueService) store(ctx context.Context, namespace string, cluster bool) (releaseStore, error) {
	if !cluster {
		_, err := rpc.FindNamespace(s.a.Store.View(), namespace)
		return storeOf(packref.Project, namespace), err
	}
	if rpc.PermissionsOf(ctx).Missing(acl.ClusterWrite) != 0 {
		return releaseStore{}, rpc.CallerOf(ctx).Denied("cluster", acl.ClusterWrite, "")
	}
	return storeOf(packref.Cluster, ""), nil
}

func (s catalogueService) PublishPack(ctx context.Context, q *berthv1.PublishPackRequest) (*berthv1.PackRelease, error) {
	store, err := s.store(ctx, rpc.NamespaceOf(q), q.GetCluster())
	if err != nil {
		return nil, err
	}
	info, err := linter.Call(ctx, q)
	if err != nil {
		return nil, err
	}
	if version := info.GetManifest().GetVersion(); !packref.IsVersion(version) {
		return nil, problem.New(problem.Invalid, "version", "cannot publish the version %.80q", version).WithRemedy("use a semantic version without build metadata, such as 1.2.0 or 2.0.0-rc.1")
	}
	p, err := pack.New(q.GetFiles())
	if err != nil {
		return nil, err
	}
	parts, err := split(&berthv1.PackContent{Files: p.Files(), Info: info})
	if err != nil {
		return nil, err
	}
	r := &berthv1.PackRelease{
		Pack: info.GetName(), Version: info.GetManifest().GetVersion(), Digest: digestOf(p), Time: time.Now().UTC().Format(time.RFC3339), Parts: uint32(len(parts)),
	}
	if caller := identity.FromContext(ctx); caller.Kind != identity.Anonymous {
		r.User = caller.Name
	}
	return s.manager.publish(ctx, store, r, parts)
}

// digestOf does not depend on a compressor, whose output may change between releases.
func digestOf(p *pack.Pack) string {
	hash := sha256.New()
	for _, f := range p.Files() {
		fmt.Fprintf(hash, "%x %q\n", sha256.Sum256(f.GetData()), f.GetName())
	}
	return fmt.Sprintf("sha256:%x", hash.Sum(nil))
}

// publish writes the archives before the record, so a version is either complete or absent.
func (m *Manager) publish(ctx context.Context, store releaseStore, r *berthv1.PackRelease, parts []*berthv1.PackArchive) (*berthv1.PackRelease, error) {
	m.publishing.Lock()
	defer m.publishing.Unlock()
	c, err := readCatalogue(m.cfg.Store.View(), store.namespace, "")
	if err != nil {
		return nil, err
	}
	if existing, err := c.admit(store.scope, r); existing != nil || err != nil {
		return existing, err
	}
	// Once the first write is proposed, the lock must be held until the last has been applied.
	ctx = context.WithoutCancel(ctx)
	defer m.deleteUnpublished(ctx, store)
	for i, part := range parts {
		if _, err := m.cfg.Write(ctx, store.archives.Ref(store.namespace, archiveName(r, uint32(i))), part, nil); err != nil {
			return nil, err
		}
	}
	_, err = m.cfg.Write(ctx, store.releases.Ref(store.namespace, releaseName(r)), r, new(uint64))
	return r, err
}

// admit returns an error unless a scope can take a version. If it already has the same files, admit returns their record.
func (c catalogue) admit(scope string, r *berthv1.PackRelease) (*berthv1.PackRelease, error) {
	own := c.find(scope, r.GetPack())
	switch existing := own.release(r.GetVersion()); {
	case existing.GetWithdrawn():
		return nil, problem.New(problem.Exists, "version", "%s was withdrawn, and cannot be published again", own.ref(r)).WithRemedy("raise the version in pack.hcl")
	case existing.GetDigest() == r.GetDigest():
		return existing, nil
	case existing != nil:
		return nil, problem.New(problem.Exists, "version", "%s is already published, with other files", own.ref(r)).WithRemedy("raise the version in pack.hcl")
	}
	live, all := 0, 0
	for _, e := range c {
		// A pack that had the name first keeps it. Users must then name the scope.
		if e.name == r.GetPack() && len(own.releases) == 0 && e.scope != packref.Project {
			return nil, problem.New(problem.Exists, "name", "the catalogue already has the pack %s:%s", e.scope, e.name).WithRemedy("give your pack another name in pack.hcl")
		}
		for _, other := range e.releases {
			if e.scope != scope {
				break
			}
			if all++; !other.GetWithdrawn() {
				live++
			}
		}
	}
	if live >= maxLiveReleases || all >= maxReleases {
		return nil, problem.New(problem.Exhausted, "", "the %s has %d versions, and %d with the withdrawn ones; the limits are %d and %d", scope, live, all, maxLiveReleases, maxReleases).
			WithRemedy("%s removes an old version", problem.Command("berth pack withdraw"))
	}
	return nil, nil
}

func (s catalogueService) WithdrawPack(ctx context.Context, q *berthv1.WithdrawPackRequest) (*berthv1.PackRelease, error) {
	store, err := s.store(ctx, rpc.NamespaceOf(q), q.GetCluster())
	if err != nil {
		return nil, err
	}
	if len(q.GetReason()) > maxReason {
		return nil, problem.New(problem.Invalid, "reason", "the reason is longer than %d bytes", maxReason)
	}
	m := s.manager
	m.publishing.Lock()
	defer m.publishing.Unlock()
	ref := store.releases.Ref(store.namespace, releaseName(&berthv1.PackRelease{Pack: q.GetPack(), Version: q.GetVersion()}))
	stored := m.cfg.Store.View().Resource(ref)
	if stored == nil {
		return nil, problem.New(problem.NotFound, "version", "the %s has not published version %.80q of the pack %.80q", store.scope, q.GetVersion(), q.GetPack()).
			WithRemedy("%s lists the packs with their scopes", problem.Command("berth pack catalogue"))
	}
	r := store.releases.Spec(stored)
	if r.Withdrawn, r.Parts = true, 0; q.GetReason() != "" {
		r.Reason = strings.Join(strings.Fields(q.GetReason()), " ")
	}
	defer m.deleteUnpublished(ctx, store)
	_, err = m.cfg.Write(ctx, ref, r, new(stored.GetSpecRevision()))
	return r, err
}

// deleteUnpublished deletes the archives of withdrawn versions and of interrupted publications. After
// a failure, the next change of the store tries again.
func (m *Manager) deleteUnpublished(ctx context.Context, store releaseStore) {
	view, needed := m.cfg.Store.View(), map[string]bool{}
	for stored := range view.Resources(store.releases.Name, store.namespace) {
		r := store.releases.Spec(stored)
		for part := range r.GetParts() {
			needed[archiveName(r, part)] = true
		}
	}
	for a := range view.Resources(store.archives.Name, store.namespace) {
		if strings.HasPrefix(a.GetName(), archivePrefix) && !needed[a.GetName()] {
			if _, err := m.cfg.Write(ctx, a.Ref(), nil, nil); err != nil {
				return
			}
		}
	}
}
