// Package balancer is the leader's controller of the kind load_balancer. It chooses each load
// balancer's network and address, maintains the job of its replicas, chooses the node that announces
// the address, and writes the status. The agents configure HAProxy from the resource.
//
// The leader runs Controller. The API calls Admit.
package balancer

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/controller"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/workload/owned"
	"github.com/berthd/berth/server/state"
)

const (
	// claimDelay is the time after which a load balancer continues with the address that it has
	// claimed, or claims another if it lost a race.
	claimDelay = 10 * time.Millisecond
	// recheckDelay covers the causes of unreadiness that change without an event, such as the end of
	// a crash loop.
	recheckDelay = 30 * time.Second
)

// Certificates provides the certificates of TLS listeners. *certificates.Manager implements it.
type Certificates interface {
	Sync(ctx context.Context, r *berthv1.Resource, spec *berthv1.LoadBalancer, status *berthv1.LoadBalancerStatus) (again time.Duration, reason string, err error)
	Cleanup(ctx context.Context, r *berthv1.Resource) error
	Source() controller.Source[controller.Key]
}

// Config holds the controller's dependencies.
type Config struct {
	controllers.Leader
	Certificates Certificates
	// Health returns a job's health.
	Health func(*state.View, *berthv1.Job) *berthv1.JobHealth
	Trace  Tracer
	// PrepareJob creates the CA of X.509 identities if the replicas need it. It may be nil.
	PrepareJob func(context.Context, *berthv1.Job) error
}

// Controller returns the controller for one term.
func Controller(cfg Config) *controller.Controller[controller.Key] {
	kind := resource.LoadBalancer
	c := controllers.ForKind[*berthv1.LoadBalancer]{Kind: kind, Name: kind.Name, Apply: cfg.apply, Cleanup: cfg.cleanup}.Controller(cfg.Leader)
	c.Sources = append(c.Sources, owned.Source(cfg.Store, kind.Name), cfg.Certificates.Source(),
		controllers.FeedOf(cfg.Store, kind.Name, []state.Table{state.TableJobs, state.TableNodes, state.TableResources, state.TableServices}, cfg.addAffected))
	return c
}

// balancer is a load balancer at one revision of the state.
type balancer struct {
	view *state.View
	r    *berthv1.Resource
	spec *berthv1.LoadBalancer
	// details starts as the stored status.
	details *berthv1.LoadBalancerStatus
	// job is the stored job of the replicas, or nil.
	job      *berthv1.Job
	services []service
}

func load(view *state.View, r *berthv1.Resource, spec *berthv1.LoadBalancer) *balancer {
	return &balancer{
		view: view, r: r, spec: spec, details: resource.LoadBalancerStatus(r),
		job: owned.Job(view, r, tenantnet.LoadBalancerName(r.GetName())), services: servicesOf(view, r.GetNamespace(), spec),
	}
}

func (cfg Config) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.LoadBalancer, status *berthv1.ResourceStatus) (again time.Duration, err error) {
	b := load(cfg.Store.View(), r, spec)
	if err := b.yield(ctx, cfg.Leader); err != nil {
		return 0, err
	}
	// After a refusal, the replicas keep running as they are, and their address still fails over.
	place, job, refused := b.design()
	if refused == nil {
		var claimed bool
		if claimed, refused = b.adopt(place); claimed {
			// The FSM must accept the address before a replica uses it.
			status.Ready, status.Reason, status.Details = false, "assigning an address", resource.Encode(b.details)
			return claimDelay, nil
		}
	}
	if refused == nil && cfg.PrepareJob != nil {
		if err := cfg.PrepareJob(ctx, job); err != nil {
			return 0, err
		}
	}
	if refused == nil {
		if err := owned.Sync(ctx, cfg.Leader, r, job); err != nil {
			return 0, err
		}
		refused = b.syncAddresses(ctx, cfg.Leader, place.network)
		b.view = cfg.Store.View()
		b.job = owned.Job(b.view, r, job.GetName())
	}
	replicas := b.replicas()
	if a := b.blocksDrain(replicas); a != nil {
		if err := owned.StopAlloc(ctx, cfg.Leader, a, "its node is draining"); err != nil {
			return 0, err
		}
	}
	b.announce(replicas)
	status.NodeIds = b.describe(replicas)
	again, certificateProblem, err := cfg.Certificates.Sync(ctx, r, spec, b.details)
	if err != nil { // returning the error would discard a failover
		again, certificateProblem = time.Second, err.Error()
	}
	status.Reason = cmp.Or(reasonOf(refused), b.replicaProblem(replicas, cfg.Health), b.announcementProblem(), b.addressProblem(), b.serviceProblem(),
		b.securityProblem(replicas, cfg.Trace), certificateProblem, checkProblem(replicas))
	status.Ready, status.Details = status.GetReason() == "", resource.Encode(b.details)
	if !status.GetReady() {
		again = min(cmp.Or(again, recheckDelay), recheckDelay)
	}
	return again, nil
}

func (cfg Config) cleanup(ctx context.Context, r *berthv1.Resource, _ *berthv1.LoadBalancer) error {
	if err := owned.Delete(ctx, cfg.Leader, r, tenantnet.LoadBalancerName(r.GetName())); err != nil {
		return err
	}
	if err := syncFronts(ctx, cfg.Leader, r, frontsOf(r)); err != nil {
		return err
	}
	return cfg.Certificates.Cleanup(ctx, r)
}

// addAffected adds the load balancers that depend on a changed job, instance, node or resource.
func (cfg Config) addAffected(c *state.Change, add func(controller.Key)) {
	addAll := func(namespace string, affected func(*berthv1.Resource) bool) {
		for r := range cfg.Store.View().Resources(resource.LoadBalancer.Name, namespace) {
			if affected == nil || affected(r) {
				add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
			}
		}
	}
	unready := func(r *berthv1.Resource) bool { return !r.Ready() }
	switch item := cmp.Or(c.Item(), c.Before()).(type) {
	case *berthv1.Job:
		before, _ := c.Before().(*berthv1.Job)
		if item.GetOwner() == "" && (hasServices(item) || hasServices(before)) {
			addAll(item.GetNamespace(), nil)
		} else if c.Kind == state.Deleted { // it may have had the name that a load balancer needs
			addAll(item.GetNamespace(), unready)
		}
	case *berthv1.ServiceInstance:
		before, _ := c.Before().(*berthv1.ServiceInstance)
		changed := c.Kind == state.Deleted || before.GetNetwork() != item.GetNetwork() || before.GetJobVersion() != item.GetJobVersion()
		if changed && item.GetNetwork() != "" { // its security groups may refuse the replicas
			addAll(item.GetNamespace(), func(r *berthv1.Resource) bool {
				return slices.Contains(resource.RoutedServices(resource.LoadBalancer.Spec(r)), item.GetService())
			})
		}
	case *berthv1.Node:
		before, _ := c.Before().(*berthv1.Node)
		if runsHAProxy(item) != runsHAProxy(before) || runsHAProxy(item) && (c.Kind == state.Deleted || !sameCapacity(item, before)) {
			addAll("", nil)
			return
		}
		for r := range cfg.Store.View().ResourcesForNode(item.GetId()) {
			if r.GetKind() == resource.LoadBalancer.Name {
				add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
			}
		}
	case *berthv1.Resource:
		switch before, _ := c.Before().(*berthv1.Resource); item.GetKind() {
		case resource.AddressPool.Name, resource.Limits.Name, resource.DefaultLimits.Name:
			addAll(item.GetNamespace(), nil)
		case resource.Network.Name, resource.Router.Name, resource.SecurityGroup.Name, resource.ExternalNetwork.Name:
			if before.GetSpecRevision() != item.GetSpecRevision() || item.GetDeleteTime() != nil {
				addAll(item.GetNamespace(), nil)
			}
		case resource.VirtualIP.Name, resource.FloatingIP.Name:
			if name, ok := strings.CutPrefix(item.GetOwner(), resource.LoadBalancer.Name+"/"); ok {
				add(controller.Key{Namespace: item.GetNamespace(), Name: name})
			}
			if c.Kind == state.Deleted || before.GetStatus().GetObservedGeneration() != item.GetStatus().GetObservedGeneration() {
				addAll(item.GetNamespace(), unready) // one of them may be waiting for the address
			}
		case resource.LoadBalancer.Name:
			if held := poolAddresses(before); len(held) > 0 && (c.Kind == state.Deleted || !slices.Equal(held, poolAddresses(item))) {
				addAll("", unready) // one of them may be waiting for the address
			}
		}
	}
}

func poolAddresses(r *berthv1.Resource) []string {
	return resource.AnnouncedAddresses(resource.LoadBalancerStatus(r).GetAnnounced())
}

func hasServices(job *berthv1.Job) bool {
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return len(g.GetServices()) > 0 })
}

// sameCapacity reports whether two versions of a node can run the same replicas.
func sameCapacity(a, b *berthv1.Node) bool {
	return a.GetPool() == b.GetPool() && usable(a) == usable(b) && a.AgentFeatureLevel() == b.AgentFeatureLevel() && tenantnet.Chassis(a) == tenantnet.Chassis(b)
}
