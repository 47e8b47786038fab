package ceph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// Each poll runs several of Ceph's commands, so it is fast only for a while after a change.
	fastPoll, slowPoll = 3 * time.Second, 30 * time.Second
	fastPeriod         = 10 * time.Minute
)

// leader is the controller's state in one term.
type leader struct {
	*Service
	began time.Time
	// goal describes what the cluster is working towards, since changed.
	goal    string
	changed time.Time
	trend   trend
	// endpointSeen is when the gateway at the S3 endpoint was last ready.
	endpointSeen time.Time
}

// pass is one reconciliation.
type pass struct {
	*Service
	view   *state.View
	spec   *berthv1.Ceph
	status *berthv1.CephStatus
	// responded has the reports of the hosts that have accepted their settings.
	responded map[string]*host
	// silent counts the hosts that are down or have not answered in time.
	silent int
	// currentKeys are the keys that the hosts were sent.
	currentKeys map[string]string
	// administered is the order to which Ceph has responded with report.
	administered *berthv1.CephAdminOrder
	report       *berthv1.CephReport
	// sharesFiles is set if the cluster has or needs its filesystem.
	sharesFiles bool
	// problems are those that Ceph itself does not report.
	problems []string
}

func (l *leader) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.Ceph, out *berthv1.ResourceStatus) (time.Duration, error) {
	if err := l.h.Leadership.VerifyLeader(ctx); err != nil { // a deposed leader's orders may be outdated
		return 0, err
	}
	p := &pass{Service: l.Service, view: l.h.Store.View(), spec: spec, status: storagekind.CephStatus(r), responded: map[string]*host{}}
	p.sharesFiles = p.status.GetFilesystem() != nil || hasSharedVolumes(p.view)
	err := p.run(ctx)
	if p.report != nil {
		l.trend.estimate(time.Now(), p.report)
		p.placeGateways(ctx)
		l.upgrade(ctx, p)
		addProblems(p.status, p.problems)
	}
	l.latest.Store(p.report)
	l.chooseEndpoint(time.Now(), p.status, spec)
	if out.Reason = notReady(p.status); err != nil { // a returned error would discard the details
		out.Reason = clip(err.Error())
	} else if out.GetReason() == "" && storagekind.SpreadsOverRacks(spec) && !p.status.GetAcrossRacks() {
		out.Reason = "waiting until every host has a rack, and three racks have disks"
	}
	out.Ready, out.Details = out.GetReason() == "", resource.Encode(p.status)
	removing := slices.ContainsFunc(p.status.GetHosts(), func(h *host) bool {
		return h.GetRemoving() || slices.ContainsFunc(h.GetDisks(), (*disk).GetRemoving)
	})
	buckets := hasBuckets(p.view)
	if goal := fmt.Sprint(r.GetSpecRevision(), buckets, p.sharesFiles, p.status.GetUpgrade()); goal != l.goal {
		l.goal, l.changed = goal, time.Now()
	}
	opening := buckets && (!p.status.GetServesBuckets() || slices.ContainsFunc(p.status.GetHosts(), func(h *host) bool { return h.GetGateway() != nil && !h.GetGateway().GetReady() }))
	opening = opening || p.sharesFiles && p.status.GetFilesystem().GetActive() == ""
	if (!out.GetReady() || removing || opening || p.status.GetUpgrade() != "") && time.Since(l.changed) < fastPeriod {
		return fastPoll, nil
	}
	return slowPoll, nil
}

func (p *pass) run(ctx context.Context) error {
	s, adopt := p.status, p.spec.GetAdopt()
	followSpec(s, p.spec)
	p.bind()
	p.problems = assignRacks(s, p.spec, func(h *host) string { return p.view.Node(h.GetNodeId()).Rack() })
	if s.GetFsid() == "" || adopt != "" && adopt != s.GetFsid() && len(s.GetMonitors()) == 0 {
		if p.view.Variable(fsm.DefaultNamespace, storagekind.CephKeys(s.GetFsid())) != nil { // no host has used these keys
			if err := p.deleteKeys(ctx, s.GetFsid()); err != nil {
				return err
			}
		}
		s.Fsid, s.Created, s.Health = cmp.Or(adopt, uuid.NewString()), adopt != "", starting
		return nil
	}
	keys, err := p.keys(ctx)
	if err != nil {
		return err
	}
	p.currentKeys = keys
	p.configure(ctx, keys)
	if !s.GetCreated() {
		p.found(ctx)
	} else if s.GetCopies() > 0 || !p.formatting() {
		p.administer(ctx)
	}
	if !s.GetCreated() && !mayFound(len(s.GetHosts()), len(p.responded), p.silent) {
		return nil
	}
	if keys == nil {
		if err := p.storeKeys(ctx, p.view, s.GetFsid(), newKeys(p.responded)); err != nil {
			return err
		}
	}
	chooseMonitors(s, func(h *host) bool { return p.responded[h.GetName()] != nil })
	return nil
}

func hasSharedVolumes(view *state.View) bool {
	for r := range view.Resources(storagekind.StoragePool.Name, "") {
		if view.HasSharedVolumes(r.GetName()) && storagekind.StoragePool.Spec(r).GetRbd().GetCeph() != "" {
			return true
		}
	}
	return false
}

// bind associates each new host with its node. A later node of the same name inherits nothing.
func (p *pass) bind() {
	for _, h := range p.status.GetHosts() {
		if h.Problem = ""; h.GetGateway() != nil {
			h.Gateway.Ready = false // until the host responds
		}
		if h.GetNodeId() == "" {
			node, err := rpc.FindNode(p.view, h.GetName())
			if err != nil || node.GetName() != h.GetName() || node.IsMachine() || hostOn(p.status, node.GetId()) != nil {
				h.Problem = "no unused node has this name"
				continue
			}
			h.NodeId = node.GetId()
		}
		if node := p.view.Node(h.GetNodeId()); node == nil {
			h.Problem = "its node was removed; run berth storage remove " + h.GetName()
		} else if p.reinstalled(node) {
			h.Problem = fmt.Sprintf("the host was reinstalled; run berth node remove %.8s and berth storage remove %s, then add its disks with -wipe", node.GetId(), h.GetName())
		} else if joined := p.status.GetMonitors()[h.GetName()]; joined != "" {
			h.Address = joined // a monitor keeps its address
		} else if address, err := addressOf(node, p.spec.GetNetwork()); err != nil {
			h.Problem = err.Error()
		} else {
			h.Address = address
		}
	}
}

// reinstalled reports whether a newer node has taken the name of a silent one.
func (p *pass) reinstalled(node *berthv1.Node) bool {
	if !node.Silent() {
		return false
	}
	for other := range p.view.NodesByName(node.GetName()) {
		if other.GetCreateRevision() > node.GetCreateRevision() && !other.IsMachine() {
			return true
		}
	}
	return false
}

func (p *pass) order(ctx context.Context, h *host, timeout time.Duration, order *berthv1.CephOrder) (*berthv1.CephResult, error) {
	order.Fsid = p.status.GetFsid()
	return p.send(ctx, p.view.Node(h.GetNodeId()), timeout, order)
}

// keys returns the cluster's keys. They are nil at first for a new cluster. It gets those of an adopted one from a host.
func (p *pass) keys(ctx context.Context) (map[string]string, error) {
	s := p.status
	keys, err := loadKeys(p.view, p.h.Keyring, s.GetFsid())
	if err != nil || !s.GetCreated() || keys != nil && len(s.GetMonitors()) > 0 {
		return keys, err
	}
	for _, h := range s.GetHosts() {
		var result *berthv1.CephResult
		if result, err = p.order(ctx, h, hostTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_ReadMember{ReadMember: true}}); err != nil {
			continue
		}
		keys = result.GetMember().GetKeys()
		if result, err = p.order(ctx, h, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Administer{Administer: &berthv1.CephAdminOrder{}}}); err != nil {
			continue
		}
		if err := p.storeKeys(ctx, p.view, s.GetFsid(), keys); err != nil {
			return nil, err
		}
		mergeReport(s, nil, result.GetReport())
		chooseMonitors(s, func(*host) bool { return false })
		p.bind()
		return keys, nil
	}
	return nil, fmt.Errorf("cannot adopt Ceph cluster %s: %w", s.GetFsid(), err)
}

// configure sends every host its settings. Until the cluster exists, only its founder acts on them.
func (p *pass) configure(ctx context.Context, keys map[string]string) {
	s := p.status
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, h := range s.GetHosts() {
		if h.GetProblem() != "" {
			continue
		}
		m := &berthv1.CephMember{Fsid: s.GetFsid(), Host: h.GetName(), Address: h.GetAddress(), Rack: h.GetRack(), OsdMemoryMib: p.spec.GetOsdMemoryMib()}
		if s.GetCreated() || h.GetMonitor() && keys != nil {
			m.Monitors, m.Keys, m.Monitor, m.Founder = slices.Sorted(maps.Values(s.GetMonitors())), keys, h.GetMonitor(), !s.GetCreated()
		}
		if s.GetCreated() {
			m.Disks, m.RemovedOsds = wantedDisks(h)
			m.MetadataServer = p.sharesFiles && h.GetMonitor()
		}
		wg.Go(func() {
			result, err := p.order(ctx, h, hostTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Configure{Configure: m}})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				h.Problem = clip(err.Error())
				if p.view.Node(h.GetNodeId()).GetStatus() != berthv1.Node_ready || problem.Is(err, problem.Timeout) || problem.Is(err, problem.Unavailable) {
					p.silent++
				}
			} else {
				p.responded[h.GetName()] = result.GetHost()
				mergeHost(h, result.GetHost())
			}
		})
	}
	wg.Wait()
}

// found notes that the first monitor has its store, and releases the hosts that are dropped before that.
func (p *pass) found(ctx context.Context) {
	for _, h := range slices.Clone(p.status.GetHosts()) {
		if h.GetRemoving() {
			p.release(ctx, h)
		} else if h.GetMonitor() && p.responded[h.GetName()].GetMonitor() {
			p.status.Created = true
		}
	}
}

// formatting reports whether a host is making progress on a disk. A new pool waits for that, so that it
// starts with all of its copies.
func (p *pass) formatting() bool {
	return slices.ContainsFunc(p.status.GetHosts(), func(h *host) bool {
		return h.GetProblem() == "" && slices.ContainsFunc(h.GetDisks(), func(d *disk) bool { return d.GetOsd() == "" && d.GetProblem() == "" && !d.GetRemoving() })
	})
}

// administer has one host change and read the cluster.
func (p *pass) administer(ctx context.Context) {
	s := p.status
	order := adminOrder(s, p.spec)
	order.CheckData, order.BucketPools = true, hasBuckets(p.view)
	order.NooutHosts, order.Filesystem = nooutHosts(time.Now(), s, p.h.Store.View().Node), p.sharesFiles
	for range p.view.ResourceUsers(ref) {
		order.CheckData, s.HoldsData = false, true
	}
	if !slices.ContainsFunc(s.GetHosts(), func(h *host) bool { return p.view.Node(h.GetNodeId()) != nil }) {
		s.HoldsData = false // no host is left to lose anything
	}
	err, tries := errors.New("no host's agent responds"), 0
	for _, h := range s.GetHosts() {
		if p.responded[h.GetName()] == nil || tries == 2 { // a second host rules out a fault of the first
			continue
		}
		var result *berthv1.CephResult
		if result, err = p.order(ctx, h, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Administer{Administer: order}}); err != nil {
			tries++
			continue
		}
		p.administered, p.report = order, result.GetReport()
		mergeReport(s, order, result.GetReport())
		for _, name := range order.GetRemoveHosts() {
			if result.GetReport().GetWaiting()[name] == "" {
				p.release(ctx, named(s.GetHosts(), name))
			}
		}
		return
	}
	markUnknown(s, err)
}

// release has a host that Ceph no longer uses delete its files, and drops it from the status.
func (p *pass) release(ctx context.Context, h *host) {
	if p.view.Node(h.GetNodeId()) != nil {
		if _, err := p.order(ctx, h, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Leave{Leave: true}}); err != nil {
			h.Problem = clip(problem.From(err).Reason + "; if the host will not return, run berth node remove")
			return
		}
	}
	delete(p.status.Monitors, h.GetName())
	p.status.Hosts = slices.DeleteFunc(p.status.Hosts, func(other *host) bool { return other == h })
}
