package replication

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

const (
	// mirrorPoll is how often the peer is asked for its Ceph's addresses and key.
	mirrorPoll = 5 * time.Minute
	// mirrorTimeout limits the pairing of a pool.
	mirrorTimeout = 3 * time.Minute
)

// mirrors is the controller of the kind pool_mirror in one term. rbd-mirror runs for as long as the leader's order does,
// and the peer's key is only in memory.
type mirrors struct {
	*Service
	term       context.Context
	controller *controller.Controller[controller.Key]
	daemons    sync.Map // pool to *daemon
	starts     atomic.Uint64
	wg         sync.WaitGroup
}

// daemon is a running rbd-mirror.
type daemon struct {
	node string
	peer *berthv1.MirrorSite
	// ctx is cancelled, with the reason, when the daemon has stopped.
	ctx  context.Context
	stop context.CancelCauseFunc
}

func (s *Service) runMirrors(ctx context.Context) {
	m := &mirrors{Service: s, term: ctx}
	m.controller = controllers.ForKind[*berthv1.PoolMirror]{Kind: storagekind.PoolMirror, Name: storagekind.PoolMirror.Name, Apply: m.apply, Cleanup: m.cleanUp}.Controller(s.Leader())
	m.controller.Run(ctx)
	m.wg.Wait()
}

func (m *mirrors) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.PoolMirror, status *berthv1.ResourceStatus) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, mirrorTimeout)
	defer cancel()
	view, details := m.Store.View(), resource.Details(r, &berthv1.PoolMirrorStatus{})
	current, again := trustDomainOf(view, spec.GetPeer()), retryDelay
	err := checkPool(view, r.GetName(), spec)
	switch pinned := details.GetTrustDomain(); {
	case err != nil:
		m.stop(r.GetName())
	case current == "":
		m.stop(r.GetName())
		err = fmt.Errorf("the cluster is not peered with region %s; see berth peer list", spec.GetPeer())
	case pinned == "": // the peer's calls are answered once this is stored
		details.TrustDomain, again, err = current, waitDelay, fmt.Errorf("pairing with region %s", spec.GetPeer())
	case pinned != current:
		m.stop(r.GetName())
		err = fmt.Errorf("region %s is now another cluster; to trust it, delete the pool_mirror and apply it again", spec.GetPeer())
	default:
		err = m.pair(ctx, r.GetName(), spec.GetPeer())
	}
	if details.Node = ""; m.daemon(r.GetName()) != nil {
		details.Node = view.Node(m.daemon(r.GetName()).node).GetName()
	}
	if status.Details = resource.Encode(details); err != nil {
		status.Ready, status.Reason = false, oneLine(err.Error())
		return again, nil
	}
	return mirrorPoll, nil
}

func checkPool(view *state.View, pool string, spec *berthv1.PoolMirror) error {
	switch rbd := volumerules.PoolNamed(view, pool).Spec.GetRbd(); {
	case rbd == nil:
		return problem.New(problem.Conflict, "name", "there is no rbd storage pool %q", pool).WithRemedy("give the pool_mirror the name of one")
	case rbd.GetCeph() == "" && spec.GetCredentials() == "":
		return problem.New(problem.Invalid, "credentials", "a pool in an existing Ceph cluster needs credentials for the peer").
			WithRemedy(`name a variable with the items "user" and "key"`)
	case rbd.GetCeph() != "" && spec.GetCredentials() != "":
		return problem.New(problem.Invalid, "credentials", "Berth creates the peer's user in the Ceph cluster that it runs").WithRemedy("remove credentials")
	}
	// A mirror can be admitted before its pool exists.
	return storagekind.PoolMirror.Admit(resource.Admission{State: view, Ref: storagekind.PoolMirror.Ref("", pool)}, spec)
}

// site returns what the peer in a region needs to read a pool.
func (s *Service) site(ctx context.Context, region, pool string) (*berthv1.MirrorSite, error) {
	view := s.Store.View()
	spec := storagekind.PoolMirror.Spec(view.Resource(storagekind.PoolMirror.Ref("", pool)))
	if err := cmp.Or(checkPaired(view, region, pool), checkPool(view, pool, spec)); err != nil {
		return nil, err
	}
	site, err := s.Volumes.ConfigureMirror(ctx, pool, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_prepare})
	if err != nil || site == nil || spec.GetCredentials() == "" {
		return site, err
	}
	items, err := s.Volumes.Credentials(spec.GetCredentials(), "pool_mirror "+pool)
	if site.User, site.Key = items["user"], items["key"]; err == nil && (site.GetUser() == "" || site.GetKey() == "") {
		err = problem.New(problem.Invalid, "credentials", `the credentials of pool_mirror %s need the items "user" and "key"`, pool)
	}
	return site, err
}

// daemon returns a pool's daemon, or nil if that is not running.
func (m *mirrors) daemon(pool string) *daemon {
	if d, ok := m.daemons.Load(pool); ok && d.(*daemon).ctx.Err() == nil {
		return d.(*daemon)
	}
	return nil
}

func (m *mirrors) stop(pool string) {
	if d, ok := m.daemons.LoadAndDelete(pool); ok {
		d.(*daemon).stop(nil)
	}
}

// pair configures a pool for the peer's current addresses and key, and runs rbd-mirror with them.
func (m *mirrors) pair(ctx context.Context, pool, region string) error {
	if value, ok := m.daemons.Load(pool); ok && value.(*daemon).ctx.Err() != nil { // the next attempt follows after a delay
		m.daemons.Delete(pool)
		return context.Cause(value.(*daemon).ctx)
	}
	answer, err := m.Call(ctx, region, &berthv1.ReplicationCall{Pair: pool})
	if err != nil {
		return err
	}
	peer := cmp.Or(answer.GetSite(), &berthv1.MirrorSite{}) // an order without a peer would end the pairing
	if d := m.daemon(pool); d != nil && proto.Equal(d.peer, peer) {
		return nil
	}
	if _, err := m.site(ctx, region, pool); err != nil {
		return err
	}
	if _, err := m.Volumes.ConfigureMirror(ctx, pool, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_pair, Peer: peer}); err != nil {
		return err
	}
	m.stop(pool)
	return m.start(ctx, pool, peer)
}

// start runs rbd-mirror on a node. Each attempt may choose another node.
func (m *mirrors) start(ctx context.Context, pool string, peer *berthv1.MirrorSite) error {
	view := m.Store.View()
	node, err := volumes.MirrorNode(view, pool, strconv.FormatUint(m.starts.Add(1)*0x9e3779b97f4a7c15, 16))
	if err != nil {
		return err
	}
	d, started := &daemon{node: node, peer: peer}, make(chan struct{})
	d.ctx, d.stop = context.WithCancelCause(m.term)
	m.wg.Go(func() {
		err := m.Volumes.RunMirror(d.ctx, pool, node, peer, sync.OnceFunc(func() { close(started) }))
		d.stop(fmt.Errorf("node %s: %w", view.Node(node).GetName(), err))
		select {
		case <-started:
			m.controller.Add(controller.Key{Name: pool})
		default:
		}
	})
	select {
	case <-started:
		m.daemons.Store(pool, d)
		return nil
	case <-d.ctx.Done():
		return context.Cause(d.ctx)
	case <-ctx.Done():
		d.stop(nil)
		return fmt.Errorf("node %s has not started rbd-mirror", view.Node(node).GetName())
	}
}

// cleanUp stops rbd-mirror, and revokes the peer's key if Berth has created it. The copies stay.
func (m *mirrors) cleanUp(ctx context.Context, r *berthv1.Resource, _ *berthv1.PoolMirror) error {
	m.stop(r.GetName())
	if volumerules.PoolNamed(m.Store.View(), r.GetName()).Spec.GetRbd().GetCeph() == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, mirrorTimeout)
	defer cancel()
	_, err := m.Volumes.ConfigureMirror(ctx, r.GetName(), &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_pair})
	return err
}
