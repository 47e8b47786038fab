package peering

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/fnv"
	"iter"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

const (
	// A peer causes at most maxWriteRate log entries a second, after a burst of maxWriteBurst.
	maxWriteRate, maxWriteBurst = 50, 4 * traffickind.MaxExports
	// infoCost is what a change of a peer's info counts for, because it reloads the gateways.
	infoCost    = 50
	maxBundle   = 16 << 10
	maxInFlight = 32 // concurrent writes, which share log syncs
)

func errInvalid(err error) error {
	return failed(stateIncompatible, "the peer has sent invalid data: %s", printable(err.Error()))
}

func checkAddresses(addresses []string) (err error) {
	if len(addresses) > traffickind.MaxPeerAddresses {
		return errors.New("too many addresses")
	}
	for _, a := range addresses {
		err = cmp.Or(err, resource.CheckHostPort(a))
	}
	return err
}

func isGatewayID(id string) bool {
	namespace, name, _ := strings.Cut(id, "/")
	return resource.IsLabel(namespace) && resource.IsLabel("x"+name) && name != ""
}

// cleanInfo validates a peer's info, and returns it without anything that this release does not know.
func cleanInfo(info *berthv1.PeerInfo, ownDomain string) (*berthv1.PeerInfo, error) {
	clean := &berthv1.PeerInfo{TrustDomain: info.GetTrustDomain(), Addresses: info.GetAddresses()}
	switch {
	case !berthv1.IsDomainName(info.GetTrustDomain()):
		return nil, fmt.Errorf("invalid trust domain %.80q", info.GetTrustDomain())
	case info.GetTrustDomain() == ownDomain:
		return nil, errors.New("it has this cluster's trust domain, as a cluster that was restored from this one's backup does")
	case len(info.GetBundle()) > maxBundle || len(info.GetGateways()) > traffickind.MaxGateways:
		return nil, errors.New("its bundle or its list of gateways is too large")
	}
	for block, rest := pem.Decode([]byte(info.GetBundle())); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err != nil || !cert.IsCA {
			return nil, errors.New("its bundle contains something other than CA certificates")
		}
		clean.Bundle += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes}))
	}
	if clean.GetBundle() == "" {
		return nil, errors.New("its bundle is empty")
	}
	seen := map[string]bool{}
	for _, g := range info.GetGateways() {
		if !isGatewayID(g.GetId()) || seen[g.GetId()] || len(g.GetEndpoints()) > traffickind.MaxPeerAddresses {
			return nil, fmt.Errorf("invalid gateway %.80q", g.GetId())
		}
		seen[g.GetId()] = true
		gateway := &berthv1.GatewayInfo{Id: g.GetId(), Tenant: g.GetTenant()}
		for _, text := range g.GetEndpoints() {
			if a, err := traffickind.ParseEndpoint(text); err == nil && !slices.Contains(gateway.Endpoints, a.String()) {
				gateway.Endpoints = append(gateway.Endpoints, a.String())
			}
		}
		clean.Gateways = append(clean.Gateways, gateway)
	}
	return clean, checkAddresses(info.GetAddresses())
}

func checkService(s *berthv1.PeerService) error {
	badRegion := func(region string) bool { return resource.CheckRegion(region) != nil }
	if !resource.IsLabel(s.GetNamespace()) || !resource.IsLabel(s.GetName()) || s.GetGateway() != "" && !isGatewayID(s.GetGateway()) ||
		len(s.GetFailover()) > traffickind.MaxFailover || slices.ContainsFunc(s.GetFailover(), badRegion) {
		return errInvalid(fmt.Errorf("invalid service %.130q", s.Key()))
	}
	return nil
}

// check returns an error unless the link's peering still exists. The caller holds Manager.writing.
func (l *link) check() error {
	r := l.peering(l.peer.region)
	if r.GetDeleteTime() != nil || !slices.Equal(traffickind.PeeringStatus(r).GetPeerKey(), keyOf(l.ConnectionState())) {
		return errors.New("the peering has ended")
	}
	return l.ctx.Err()
}

func (l *link) receiveInfo(received *berthv1.PeerInfo) error {
	info, err := cleanInfo(received, l.cfg.Store.View().ClusterID())
	if err != nil {
		return errInvalid(err)
	}
	if proto.Equal(info, traffickind.PeeringStatus(l.peering(l.peer.region)).GetInfo()) {
		return nil
	}
	if err := l.peer.writes.WaitN(l.ctx, infoCost); err != nil {
		return err
	}
	return l.update(l.ctx, l.peer.region, func(r *record) error {
		r.Info = info
		return l.check()
	})
}

func (l *link) receiveServices(update *berthv1.LinkServices) error {
	if len(update.GetChanged()) > traffickind.MaxExports || len(update.GetRemoved()) > traffickind.MaxExports {
		return errTooMany()
	}
	for _, s := range update.GetChanged() {
		if err := checkService(s); err != nil {
			return err
		}
	}
	if err := l.peer.writes.WaitN(l.ctx, len(update.GetChanged())+len(update.GetRemoved())); err != nil {
		return err
	}
	err := l.exclusively(l.ctx, func() error {
		if err := l.check(); err != nil {
			return err
		}
		return l.storeImports(l.ctx, l.peer.region, update)
	})
	if err == nil && update.GetComplete() {
		l.mu.Lock()
		l.synced, l.peer.failure = true, nil
		l.mu.Unlock()
		l.requeue(l.peer.region)
	}
	return err
}

func errTooMany() error {
	return errInvalid(fmt.Errorf("it exports more than %d services", traffickind.MaxExports))
}

// storeImports writes the services of a peer that an update changes. The caller holds Manager.writing.
func (m *Manager) storeImports(ctx context.Context, region string, update *berthv1.LinkServices) error {
	view := m.cfg.Store.View()
	// Both are indexed by the names of the resources. A nil entry of next is a deletion.
	stored, next := map[string]*berthv1.Resource{}, map[string]*berthv1.ImportedService{}
	for r := range peerroutes.Stored(view, region) {
		if stored[r.GetName()] = r; update.GetComplete() {
			next[r.GetName()] = nil
		}
	}
	for _, key := range update.GetRemoved() {
		namespace, name, _ := strings.Cut(key, "/")
		next[peerroutes.ImportRef(region, namespace, name).GetName()] = nil
	}
	ports := &portPool{resources: view.Resources(traffickind.KindImport, "")}
	for _, s := range update.GetChanged() {
		name := peerroutes.ImportRef(region, s.GetNamespace(), s.GetName()).GetName()
		next[name] = m.importOf(region, s, traffickind.ImportOf(stored[name]), ports)
	}
	count := len(stored)
	maps.DeleteFunc(next, func(name string, i *berthv1.ImportedService) bool {
		if i == nil && stored[name] != nil {
			count--
		} else if i != nil && stored[name] == nil {
			count++
		}
		return proto.Equal(i, traffickind.ImportOf(stored[name]))
	})
	if count > traffickind.MaxExports {
		return errTooMany()
	}
	var group errgroup.Group
	group.SetLimit(maxInFlight)
	for name, i := range next {
		c := &berthv1.ResourceChanged{Ref: &berthv1.ResourceRef{Kind: traffickind.KindImport, Name: name}, Change: &berthv1.ResourceChanged_Delete{Delete: true}}
		if i != nil {
			c.Change = &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(i)}}
		}
		// A cancelled proposal may still be applied after the lock is released.
		group.Go(func() error { return m.change(context.WithoutCancel(ctx), c) })
	}
	return group.Wait()
}

// importOf returns the record of a service, or nil if this cluster cannot serve it.
func (m *Manager) importOf(region string, s *berthv1.PeerService, before *berthv1.ImportedService, ports *portPool) *berthv1.ImportedService {
	i := &berthv1.ImportedService{Region: region, Service: &berthv1.PeerService{
		Namespace: s.GetNamespace(), Name: s.GetName(), Protocol: s.GetProtocol(), Failover: s.GetFailover(), Gateway: s.GetGateway(), Available: s.GetAvailable(),
	}}
	ok := s.GetProtocol() == "http"
	if s.GetProtocol() == "tcp" {
		if i.PortOffset, ok = before.GetPortOffset(), before.GetService().GetProtocol() == "tcp"; !ok {
			i.PortOffset, ok = ports.take(region + "/" + s.Key())
		}
	}
	if !ok {
		m.cfg.Log.Warn("cannot import a service: its protocol is unknown, or the gateways' TCP ports are exhausted", "peer", region, "service", s.Key())
		return nil
	}
	return i
}

// portPool assigns the port offsets of TCP services.
type portPool struct {
	resources iter.Seq[*berthv1.Resource]
	used      map[uint32]bool
}

// take starts at a hash of the name. A service that is exported again therefore usually gets the same port,
// and another service rarely does.
func (p *portPool) take(name string) (offset uint32, ok bool) {
	if p.used == nil {
		p.used = map[uint32]bool{}
		for r := range p.resources {
			if i := traffickind.ImportOf(r); i.GetService().GetProtocol() == "tcp" {
				p.used[i.GetPortOffset()] = true
			}
		}
	}
	hash := fnv.New32a()
	hash.Write([]byte(name))
	for n := range uint32(traffickind.GatewayTCPPorts) {
		if offset = (hash.Sum32() + n) % traffickind.GatewayTCPPorts; !p.used[offset] {
			p.used[offset] = true
			return offset, true
		}
	}
	return 0, false
}
