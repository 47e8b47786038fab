package peergateway

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// pause separates reloads, and the attempts to reach a starting HAProxy.
	pause = 250 * time.Millisecond
	// resyncInterval is also the delay before a rejected configuration is tried again.
	resyncInterval = 10 * time.Second
)

// replica controls one HAProxy.
type replica struct {
	hook       *Hook
	alloc      *berthv1.Alloc
	program    string
	client     haproxy.Client
	log        *slog.Logger
	wake, stop func()

	// memoryMiB is the task's limit.
	memoryMiB atomic.Uint64
	// rejection is why the desired configuration is not in use, or "". changed signals a new one.
	rejection atomic.Pointer[string]
	changed   chan struct{}
	// reported is the last rejection that became an event. Only the task's goroutine uses it.
	reported *string
	// prepared is closed when HAProxy can start, and done when run has returned.
	prepared, done chan struct{}

	// Only run uses the remaining fields.
	sub     *discovery.Subscription
	written *haproxy.Config
	// synced is the configuration that the worker with the process ID syncedPID is known to have.
	synced    *haproxy.Config
	syncedPID int
	// enforced is the ID of the configuration whose revoked connections have been closed.
	enforced string
}

func (r *replica) result() hook.Result {
	return hook.Result{Mounts: []drivers.Mount{{Source: r.program, Destination: haproxy.ProgramPath, ReadOnly: true}}}
}

func (r *replica) report(t *hook.Task) {
	if text := r.rejection.Load(); text != r.reported {
		if r.reported = text; *text != "" {
			t.Progress(haproxy.EventRejected, *text)
		} else {
			t.Progress(haproxy.EventLoaded, "the routes to and from peers are current")
		}
	}
}

func (r *replica) setRejection(text string) {
	if old := r.rejection.Load(); old != nil && *old == text {
		return
	}
	if text != "" {
		r.log.Warn("a gateway's configuration is not in use", "reason", text)
	}
	r.rejection.Store(&text)
	wake.Signal(r.changed)
	r.wake()
}

func (r *replica) run(ctx context.Context) {
	r.sub = r.hook.Catalog.Subscribe()
	defer r.sub.Close()
	for ctx.Err() == nil {
		next := resyncInterval
		if err := r.reconcile(ctx); err != nil {
			r.log.Debug("cannot update a gateway's HAProxy; retrying", "error", err)
			next = 0
		}
		delay.Sleep(ctx, pause)
		select {
		case <-ctx.Done():
		case <-r.sub.C:
		case <-time.After(next):
		}
	}
}

// input subscribes to what the configuration depends on. It returns nil until all of that has arrived.
func (r *replica) input() *haproxy.GatewayInput {
	var topics []*berthv1.Topic
	complete := true
	get := func(topic *berthv1.Topic) *berthv1.Known {
		known := r.sub.Get(topic)
		topics, complete = append(topics, topic), complete && known != nil
		return known
	}
	in := &haproxy.GatewayInput{
		Routes: get(berthv1.GatewayTopic(r.alloc.GetId())).GetGateway(), SVID: get(berthv1.SVIDTopic(r.alloc.GetId(), haproxy.TaskName, "")).GetSvid(),
		Instances: map[string][]*berthv1.ServiceInstance{}, ForPeers: map[string]*berthv1.SVID{}, Root: os.Geteuid() == 0,
	}
	for _, e := range in.Routes.GetExports() {
		instances := get(berthv1.ServiceTopic(e.GetNamespace(), e.GetName())).GetInstances()
		in.Instances[e.GetNamespace()+"/"+e.GetName()] = instances
		for _, region := range append(slices.Clip(e.GetPeers()), in.Routes.GetRegion()) { // calls may fail over to this region
			if _, wanted := in.ForPeers[region]; !wanted && slices.ContainsFunc(instances, (*berthv1.ServiceInstance).GetMesh) {
				in.ForPeers[region] = get(berthv1.SVIDTopic(r.alloc.GetId(), haproxy.TaskName, region)).GetSvid()
			}
		}
	}
	r.sub.Want(topics)
	if !complete || in.Routes == nil || in.SVID == nil {
		// A topic that another subscriber has fetched causes no signal.
		if slices.ContainsFunc(topics, func(t *berthv1.Topic) bool { return r.sub.Get(t) == nil }) || complete {
			return nil
		}
		return r.input()
	}
	r.addAddresses(in)
	return in
}

// addAddresses listens on the tenant addresses, or else on the node's.
func (r *replica) addAddresses(in *haproxy.GatewayInput) {
	grant := r.alloc.GetAssignment()
	for _, a := range berthv1.TenantAddresses(grant.GetAttachments()...) {
		if ip, err := netip.ParseAddr(a.GetAddress()); err == nil {
			in.Network, in.Addresses = a.GetNetwork(), append(in.Addresses, ip)
		}
	}
	for _, p := range grant.GetPorts() {
		if p.GetName() == haproxy.HealthPort && in.Network != "" {
			in.Health = netip.AddrPortFrom(in.Addresses[0], uint16(p.Target()))
		} else if ip, err := netip.ParseAddr(p.AddressOn(r.hook.Node())); p.GetName() == haproxy.HealthPort && err == nil {
			in.Addresses, in.Health = []netip.Addr{ip}, netip.AddrPortFrom(ip, uint16(p.GetPort()))
		}
	}
}

// reconcile loads the desired configuration. An error is temporary.
func (r *replica) reconcile(ctx context.Context) error {
	in := r.input()
	if in == nil {
		return nil
	}
	config, err := haproxy.RenderGateway(in)
	if err == nil && !config.Equal(r.written) {
		err = r.write(ctx, config)
	}
	if err == nil {
		if err = r.load(ctx, config); !errors.Is(err, haproxy.ErrReloadFailed) && err != nil {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
	case err != nil:
		r.setRejection(err.Error())
	default:
		r.setRejection("")
	}
	return nil
}

// write replaces the configuration file, if HAProxy accepts the content.
func (r *replica) write(ctx context.Context, config *haproxy.GatewayConfig) error {
	if r.written == nil || r.written.Revision != config.Revision {
		if err := config.Check(ctx, r.program, r.client.Dir); err != nil {
			return err
		}
	}
	if err := config.Write(r.client.Dir); err != nil {
		return err
	}
	if r.written == nil {
		defer close(r.prepared)
	}
	r.written = &config.Config
	return r.writeFile(haproxy.GatewayStateFile, []byte("1\n")) // the format's version, and no servers
}

func (r *replica) writeFile(name string, content []byte) error {
	return atomicfile.Write(filepath.Join(r.client.Dir, name), content, 0o600, atomicfile.NoSync)
}

// sync changes instances and certificates through the runtime API, and reports whether that has avoided a reload.
func (r *replica) sync(ctx context.Context, info haproxy.Info, config *haproxy.Config) bool {
	from := r.synced
	if r.synced = nil; info.ConfigID != config.ID {
		return false
	}
	if info.PID != r.syncedPID {
		from = nil
	}
	reload, err := r.client.Sync(ctx, from, config)
	if err == nil {
		r.synced, r.syncedPID = config, info.PID
	} else if ctx.Err() == nil {
		r.log.Warn("cannot change a gateway's running HAProxy; reloading instead", "error", err)
	}
	return err == nil && !reload
}

// load makes HAProxy run the configuration.
func (r *replica) load(ctx context.Context, config *haproxy.GatewayConfig) error {
	info, err := r.client.Info(ctx)
	if err != nil {
		return err
	}
	if ended, err := r.client.LimitWorkers(ctx, r.memoryMiB.Load()); err != nil {
		r.log.Warn("cannot limit the memory of a gateway's old workers", "error", err)
	} else if ended > 0 {
		r.log.Warn("closed the connections of a gateway's oldest workers; more memory keeps them longer", "workers", ended)
	}
	if !r.sync(ctx, info, &config.Config) {
		states, err := r.client.ServerStates(ctx) // otherwise an unreachable peer would get calls again
		if err == nil {
			err = r.writeFile(haproxy.GatewayStateFile, states)
		}
		if err != nil {
			return err
		}
		pin, err := r.client.Reload(ctx)
		if err != nil {
			return err
		}
		pin.Close()
		if info, err = r.client.Info(ctx); err != nil {
			return err
		}
		r.synced, r.syncedPID = &config.Config, info.PID
	}
	if r.enforced != config.ID {
		if err := r.client.CloseRevoked(ctx, config); err != nil {
			return err
		}
		r.enforced = config.ID
	}
	return nil
}
